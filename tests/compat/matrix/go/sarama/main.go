// The matrix driver for sarama. With sarama-old.mod and the build tag "old" it uses the old release.
package main

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/IBM/sarama"

	"matrix/driver"
)

// The codecs in the order of their numbers.
var codecs = []string{"none", "gzip", "snappy", "lz4", "zstd"}

type client struct{ brokers []string }

func newConfig() *sarama.Config {
	config := sarama.NewConfig()
	config.Producer.Return.Successes = true
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	configureRelease(config)
	return config
}

func (c client) CreateTopic(topic string) {
	admin := driver.Must(sarama.NewClusterAdmin(c.brokers, newConfig()))
	detail := &sarama.TopicDetail{NumPartitions: driver.Partitions, ReplicationFactor: 1}
	driver.Check(admin.CreateTopic(topic, detail, false))
	driver.Check(admin.Close())
}

func (c client) Produce(topic string, values [][]byte) {
	producer := driver.Must(sarama.NewSyncProducer(c.brokers, newConfig()))
	for _, value := range values {
		bytes := sarama.ByteEncoder(value)
		_, _, err := producer.SendMessage(&sarama.ProducerMessage{Topic: topic, Key: bytes, Value: bytes})
		driver.Check(err)
	}
	driver.Check(producer.Close())
}

func (c client) Write(topic, codec string, records []driver.Record) {
	config := newConfig()
	config.Producer.Compression = sarama.CompressionCodec(slices.Index(codecs, codec))
	config.Producer.Flush.Frequency = 50 * time.Millisecond
	producer := driver.Must(sarama.NewSyncProducer(c.brokers, config))
	var batch []*sarama.ProducerMessage
	for _, record := range records {
		key, value := sarama.ByteEncoder(record.Key), sarama.ByteEncoder(record.Value)
		batch = append(batch, &sarama.ProducerMessage{Topic: topic, Key: key, Value: value, Timestamp: time.Now()})
	}
	driver.Check(producer.SendMessages(batch))
	driver.Check(producer.Close())
}

func record(message *sarama.ConsumerMessage) driver.Record {
	return driver.Record{Offset: message.Offset, Timestamp: message.Timestamp, Key: message.Key, Value: message.Value}
}

// member receives each partition in a goroutine of its own.
type member struct {
	mutex  sync.Mutex
	visit  driver.Visit
	finish context.CancelFunc
}

func (*member) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (*member) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (m *member) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for message := range claim.Messages() {
		m.mutex.Lock()
		session.MarkMessage(message, "")
		if m.visit(record(message)) {
			m.finish()
		}
		m.mutex.Unlock()
	}
	return nil
}

func (c client) ConsumeInGroup(topic string, visit driver.Visit) {
	group := driver.Must(sarama.NewConsumerGroup(c.brokers, topic, newConfig()))
	ctx, finish := context.WithCancel(context.Background())
	defer finish()
	for ctx.Err() == nil {
		driver.Check(group.Consume(ctx, []string{topic}, &member{visit: visit, finish: finish}))
	}
	driver.Check(group.Close())
}

func (c client) Read(topic string, visit driver.Visit) {
	consumer := driver.Must(sarama.NewConsumer(c.brokers, newConfig()))
	partition := driver.Must(consumer.ConsumePartition(topic, 0, sarama.OffsetOldest))
	for message := range partition.Messages() {
		if visit(record(message)) {
			break
		}
	}
	driver.Check(partition.Close())
	driver.Check(consumer.Close())
}

func main() {
	current := client{[]string{driver.Bootstrap()}}
	if usesDefaultVersion() {
		driver.Run(unversioned{current})
	} else {
		driver.Run(current)
	}
}
