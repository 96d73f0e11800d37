package main

import (
	"strings"

	"github.com/IBM/sarama"

	"matrix/driver"
)

// unversioned is the old release without Config.Version. It has no admin client and cannot join a group.
type unversioned struct{ client }

func usesDefaultVersion() bool { return strings.HasPrefix(driver.Name(), "sarama-default-") }

// CreateTopic does nothing, because the matrix has created the topic.
func (unversioned) CreateTopic(string) {}

// ConsumeInGroup reads one partition after the other, and commits without joining the group.
func (c unversioned) ConsumeInGroup(topic string, visit driver.Visit) {
	connection := driver.Must(sarama.NewClient(c.brokers, newConfig()))
	consumer := driver.Must(sarama.NewConsumerFromClient(connection))
	manager := driver.Must(sarama.NewOffsetManagerFromClient(topic, connection))
	for index := range int32(driver.Partitions) {
		end := driver.Must(connection.GetOffset(topic, index, sarama.OffsetNewest))
		partition := driver.Must(consumer.ConsumePartition(topic, index, sarama.OffsetOldest))
		for range end {
			visit(record(<-partition.Messages()))
		}
		driver.Check(partition.Close())
		offsets := driver.Must(manager.ManagePartition(topic, index))
		offsets.MarkOffset(end, "")
		offsets.AsyncClose()
	}
	// Closing commits the marked offsets.
	driver.Check(manager.Close())
}
