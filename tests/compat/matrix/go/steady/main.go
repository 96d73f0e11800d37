// The steady driver for the Go clients. scripts/moves_felt.py describes its input and output.
package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/IBM/sarama"
	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"matrix/driver"
)

// A session has the arguments of the driver. Each of its client methods starts a consumer and
// returns the function that writes a record.
type session struct {
	ctx                  context.Context
	brokers              []string
	group, output, input string
}

func reportRead(value []byte) { fmt.Println("read", string(value)) }
func reportAssigned()         { fmt.Println("assigned") }

func reportWrite(value []byte, err error) {
	if err != nil {
		fmt.Println("failed", string(value), err)
	} else {
		fmt.Println("written", string(value))
	}
}

func (s session) franzGo() func([]byte) {
	consumer := driver.Must(kgo.NewClient(
		kgo.SeedBrokers(s.brokers...),
		kgo.ConsumerGroup(s.group),
		kgo.ConsumeTopics(s.input),
		kgo.OnPartitionsAssigned(func(context.Context, *kgo.Client, map[string][]int32) { reportAssigned() }),
	))
	go func() {
		for {
			consumer.PollFetches(s.ctx).EachRecord(func(record *kgo.Record) { reportRead(record.Value) })
		}
	}()
	producer := driver.Must(kgo.NewClient(kgo.SeedBrokers(s.brokers...)))
	return func(value []byte) {
		record := &kgo.Record{Topic: s.output, Value: value}
		producer.Produce(s.ctx, record, func(_ *kgo.Record, err error) { reportWrite(value, err) })
	}
}

type saramaMember struct{}

func (saramaMember) Setup(sarama.ConsumerGroupSession) error   { reportAssigned(); return nil }
func (saramaMember) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (saramaMember) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for message := range claim.Messages() {
		reportRead(message.Value)
		session.MarkMessage(message, "")
	}
	return nil
}

func (s session) sarama() func([]byte) {
	group := driver.Must(sarama.NewConsumerGroup(s.brokers, s.group, sarama.NewConfig()))
	go func() {
		for {
			if err := group.Consume(s.ctx, []string{s.input}, saramaMember{}); err != nil {
				fmt.Fprintln(os.Stderr, err)
			}
		}
	}()
	producer := driver.Must(sarama.NewSyncProducer(s.brokers, nil))
	return func(value []byte) {
		_, _, err := producer.SendMessage(&sarama.ProducerMessage{Topic: s.output, Value: sarama.ByteEncoder(value)})
		reportWrite(value, err)
	}
}

func (s session) kafkaGo(acks kafka.RequiredAcks) func([]byte) {
	// The reader has no callback for assignments.
	logger := kafka.LoggerFunc(func(format string, _ ...any) {
		if strings.HasPrefix(format, "subscribed to topics") {
			reportAssigned()
		}
	})
	reader := kafka.NewReader(kafka.ReaderConfig{Brokers: s.brokers, GroupID: s.group, Topic: s.input, Logger: logger})
	go func() {
		for {
			if message, err := reader.ReadMessage(s.ctx); err != nil {
				fmt.Fprintln(os.Stderr, err)
			} else {
				reportRead(message.Value)
			}
		}
	}()
	// With the default batch timeout, each write would wait one second for more records.
	writer := kafka.Writer{Addr: kafka.TCP(s.brokers...), Topic: s.output, RequiredAcks: acks, BatchTimeout: time.Millisecond}
	return func(value []byte) { reportWrite(value, writer.WriteMessages(s.ctx, kafka.Message{Value: value})) }
}

func main() {
	name := os.Args[2]
	s := session{context.Background(), strings.Split(driver.Bootstrap(), ","), name, name + "-out", name + "-in"}
	var write func([]byte)
	switch name {
	case "franz-go":
		write = s.franzGo()
	case "sarama":
		write = s.sarama()
	case "kafka-go":
		// This is the default.
		write = s.kafkaGo(kafka.RequireNone)
	case "kafka-go-acks-all":
		write = s.kafkaGo(kafka.RequireAll)
	default:
		panic("unknown client " + name)
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		write([]byte(lines.Text()))
	}
}
