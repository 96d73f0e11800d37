// Package driver has the arguments, steps and output format that the Go drivers share.
package driver

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"
)

// Partitions is the number of partitions of the topic that a client creates.
const Partitions = 3

const records = 20

// Record is a record that a client writes or has read.
type Record struct {
	Offset     int64
	Timestamp  time.Time
	Key, Value []byte
}

// Visit receives a record and returns whether it is the last one to read.
type Visit func(record Record) bool

// Client is a client library. Its methods panic on errors.
type Client interface {
	CreateTopic(topic string)
	Produce(topic string, values [][]byte)
	// Write sends records together, compressed with a codec.
	Write(topic, codec string, records []Record)
	// ConsumeInGroup commits its offsets in a group that has the name of the topic.
	ConsumeInGroup(topic string, visit Visit)
	// Read reads partition 0 from its start.
	Read(topic string, visit Visit)
}

// GroupReader is a client library that has the group protocols of Kafka 4.
type GroupReader interface {
	// ReadInGroup subscribes with the protocol "consumer" or "share". After the last record, it commits or acknowledges.
	ReadInGroup(protocol, group string, topics []string, visit func(topic string, record Record) bool)
}

// Bootstrap returns the address of the broker.
func Bootstrap() string { return os.Args[1] }

// Name returns the name of the client in the matrix.
func Name() string { return os.Args[2] }

func write(client Client, codecs []string) {
	records := make([]Record, 3)
	for key := range records {
		value := fmt.Sprintf("%s/%d/%s", Name(), key, strings.Repeat("x", 100))
		records[key] = Record{Key: []byte(strconv.Itoa(key)), Value: []byte(value)}
	}
	for _, codec := range codecs {
		client.Write("exchange-"+codec, codec, records)
	}
}

func readInGroup(reader GroupReader, protocol string, topics []string) {
	unfinished := len(topics)
	reader.ReadInGroup(protocol, Name()+"-"+protocol, topics, func(topic string, record Record) bool {
		report(topic, record)
		if string(record.Value) == "end" {
			unfinished--
		}
		return unfinished == 0
	})
}

// Run performs the steps of the matrix.
func Run(client Client) {
	if len(os.Args) > 3 && os.Args[3] == "--write" {
		write(client, os.Args[4:])
		return
	}
	if len(os.Args) > 3 && strings.HasPrefix(os.Args[3], "--") {
		readInGroup(client.(GroupReader), os.Args[3][2:], os.Args[4:])
		return
	}
	name := Name()
	client.CreateTopic(name)
	values := make([][]byte, records)
	for number := range values {
		values[number] = []byte(strconv.Itoa(number))
	}
	client.Produce(name, values)
	seen := 0
	client.ConsumeInGroup(name, func(record Record) bool {
		report(name, record)
		seen++
		return seen == records
	})
	for _, topic := range os.Args[3:] {
		client.Read(topic, func(record Record) bool {
			report(topic, record)
			return string(record.Value) == "end"
		})
	}
}

func report(topic string, record Record) {
	fmt.Println(topic, record.Offset, record.Timestamp.UnixMilli(), text(record.Key), text(record.Value))
}

// Only the key and the value of a transaction marker start with a zero byte.
func text(data []byte) string {
	if len(data) > 0 && data[0] == 0 {
		return "marker"
	}
	return string(data)
}

// Check panics if err is not nil.
func Check(err error) {
	if err != nil {
		panic(err)
	}
}

// Must returns value, or panics if err is not nil.
func Must[T any](value T, err error) T {
	Check(err)
	return value
}
