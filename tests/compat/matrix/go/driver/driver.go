// Package driver has the arguments, steps and output format that the Go drivers share.
package driver

import (
	"fmt"
	"os"
	"strconv"
)

// Partitions is the number of partitions of the topic that a client creates.
const Partitions = 3

const records = 20

// Visit receives a record and returns whether it is the last one to read.
type Visit func(offset int64, value []byte) bool

// Client is a client library. Its methods panic on errors.
type Client interface {
	CreateTopic(topic string)
	Produce(topic string, values [][]byte)
	// ConsumeInGroup commits its offsets in a group that has the name of the topic.
	ConsumeInGroup(topic string, visit Visit)
	// Read reads partition 0 from its start.
	Read(topic string, visit Visit)
}

// Bootstrap returns the address of the broker.
func Bootstrap() string { return os.Args[1] }

// Run performs the steps of the matrix.
func Run(client Client) {
	name := os.Args[2]
	client.CreateTopic(name)
	values := make([][]byte, records)
	for number := range values {
		values[number] = []byte(strconv.Itoa(number))
	}
	client.Produce(name, values)
	seen := 0
	client.ConsumeInGroup(name, func(offset int64, value []byte) bool {
		report(name, offset, value)
		seen++
		return seen == records
	})
	for _, topic := range os.Args[3:] {
		client.Read(topic, func(offset int64, value []byte) bool {
			report(topic, offset, value)
			return string(value) == "end"
		})
	}
}

// Only a transaction marker has a value that starts with a zero byte.
func report(topic string, offset int64, value []byte) {
	if len(value) > 0 && value[0] == 0 {
		value = []byte("marker")
	}
	fmt.Println(topic, offset, string(value))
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
