//go:build old

package main

import (
	"os"
	"time"

	"github.com/IBM/sarama"
)

func configureRelease(config *sarama.Config) {
	// The old release does not negotiate versions, and its default is the protocol of Kafka 0.8.
	if usesDefaultVersion() {
		return
	}
	config.Version = sarama.V2_0_0_0
	// Without a retention time it commits with OffsetCommit 1, which Kafka 4 has removed.
	if os.Getenv("AQUIFER_COMPAT_TARGET") == "kafka" {
		config.Consumer.Offsets.Retention = time.Hour
	}
}
