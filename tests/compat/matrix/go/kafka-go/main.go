// The matrix driver for kafka-go.
package main

import (
	"context"
	"time"

	"github.com/segmentio/kafka-go"

	"matrix/driver"
)

type client struct{ ctx context.Context }

func (c client) CreateTopic(topic string) {
	admin := kafka.Client{Addr: kafka.TCP(driver.Bootstrap())}
	topics := []kafka.TopicConfig{{Topic: topic, NumPartitions: driver.Partitions, ReplicationFactor: 1}}
	driver.Check(driver.Must(admin.CreateTopics(c.ctx, &kafka.CreateTopicsRequest{Topics: topics})).Errors[topic])
}

func (c client) Produce(topic string, values [][]byte) {
	writer := kafka.Writer{
		Addr:         kafka.TCP(driver.Bootstrap()),
		Topic:        topic,
		RequiredAcks: kafka.RequireAll,
		BatchTimeout: time.Millisecond,
	}
	for _, value := range values {
		driver.Check(writer.WriteMessages(c.ctx, kafka.Message{Key: value, Value: value}))
	}
	driver.Check(writer.Close())
}

func (c client) Write(topic, codec string, records []driver.Record) {
	writer := kafka.Writer{
		Addr:         kafka.TCP(driver.Bootstrap()),
		Topic:        topic,
		RequiredAcks: kafka.RequireAll,
		BatchSize:    len(records),
	}
	driver.Check(writer.Compression.UnmarshalText([]byte(codec)))
	var batch []kafka.Message
	for _, record := range records {
		batch = append(batch, kafka.Message{Key: record.Key, Value: record.Value})
	}
	driver.Check(writer.WriteMessages(c.ctx, batch...))
	driver.Check(writer.Close())
}

// ReadMessage commits each record if the reader has a group.
func (c client) read(group, topic string, visit driver.Visit) {
	reader := kafka.NewReader(kafka.ReaderConfig{
		Brokers: []string{driver.Bootstrap()},
		GroupID: group,
		Topic:   topic,
		MaxWait: time.Second,
	})
	for {
		message := driver.Must(reader.ReadMessage(c.ctx))
		if visit(driver.Record{Offset: message.Offset, Timestamp: message.Time, Key: message.Key, Value: message.Value}) {
			break
		}
	}
	driver.Check(reader.Close())
}

func (c client) ConsumeInGroup(topic string, visit driver.Visit) { c.read(topic, topic, visit) }
func (c client) Read(topic string, visit driver.Visit)           { c.read("", topic, visit) }

func main() { driver.Run(client{context.Background()}) }
