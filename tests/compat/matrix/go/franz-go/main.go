// The matrix driver for franz-go.
package main

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"matrix/driver"
)

type client struct{ ctx context.Context }

func connect(options ...kgo.Opt) *kgo.Client {
	common := []kgo.Opt{kgo.SeedBrokers(driver.Bootstrap()), kgo.FetchIsolationLevel(kgo.ReadCommitted())}
	return driver.Must(kgo.NewClient(append(common, options...)...))
}

func (c client) CreateTopic(topic string) {
	admin := connect()
	defer admin.Close()
	request := kmsg.NewPtrCreateTopicsRequest()
	request.Topics = []kmsg.CreateTopicsRequestTopic{
		{Topic: topic, NumPartitions: driver.Partitions, ReplicationFactor: 1},
	}
	driver.Check(kerr.ErrorForCode(driver.Must(request.RequestWith(c.ctx, admin)).Topics[0].ErrorCode))
}

func (c client) Produce(topic string, values [][]byte) {
	producer := connect()
	defer producer.Close()
	for _, value := range values {
		driver.Check(producer.ProduceSync(c.ctx, &kgo.Record{Topic: topic, Key: value, Value: value}).FirstErr())
	}
}

func (c client) Write(topic, codec string, records []driver.Record) {
	codecs := map[string]kgo.CompressionCodec{
		"none":   kgo.NoCompression(),
		"gzip":   kgo.GzipCompression(),
		"snappy": kgo.SnappyCompression(),
		"lz4":    kgo.Lz4Compression(),
		"zstd":   kgo.ZstdCompression(),
	}
	producer := connect(kgo.ProducerBatchCompression(codecs[codec]))
	defer producer.Close()
	var batch []*kgo.Record
	for _, record := range records {
		batch = append(batch, &kgo.Record{Topic: topic, Key: record.Key, Value: record.Value})
	}
	driver.Check(producer.ProduceSync(c.ctx, batch...).FirstErr())
}

func convert(record *kgo.Record) driver.Record {
	return driver.Record{Offset: record.Offset, Timestamp: record.Timestamp, Key: record.Key, Value: record.Value}
}

func (c client) poll(consumer *kgo.Client, visit func(*kgo.Record) bool) {
	for {
		fetches := consumer.PollFetches(c.ctx)
		driver.Check(fetches.Err())
		for _, record := range fetches.Records() {
			if visit(record) {
				return
			}
		}
	}
}

func (c client) ConsumeInGroup(topic string, visit driver.Visit) {
	consumer := connect(kgo.ConsumerGroup(topic), kgo.ConsumeTopics(topic))
	defer consumer.Close()
	c.poll(consumer, func(record *kgo.Record) bool { return visit(convert(record)) })
	driver.Check(consumer.CommitUncommittedOffsets(c.ctx))
}

func (c client) Read(topic string, visit driver.Visit) {
	consumer := connect(kgo.ConsumeTopics(topic))
	defer consumer.Close()
	c.poll(consumer, func(record *kgo.Record) bool { return visit(convert(record)) })
}

func (c client) ReadInGroup(protocol, group string, topics []string, visit func(string, driver.Record) bool) {
	options := []kgo.Opt{kgo.ConsumerGroup(group), kgo.ServerSideBalancer()}
	if protocol == "share" {
		check := func(_ *kgo.Client, results kgo.ShareAckResults) { driver.Check(results.Error()) }
		options = []kgo.Opt{kgo.ShareGroup(group), kgo.ShareAckCallback(check)}
	}
	consumer := connect(append(options, kgo.ConsumeTopics(topics...), kgo.FetchMaxWait(100*time.Millisecond))...)
	defer consumer.Close()
	c.poll(consumer, func(record *kgo.Record) bool {
		if protocol == "share" {
			record.Ack(kgo.AckAccept)
		}
		return visit(record.Topic, convert(record))
	})
	if protocol == "share" {
		driver.Check(consumer.FlushAcks(c.ctx))
	} else {
		driver.Check(consumer.CommitUncommittedOffsets(c.ctx))
	}
}

func main() { driver.Run(client{context.Background()}) }
