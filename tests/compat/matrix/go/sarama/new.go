//go:build !old

package main

import "github.com/IBM/sarama"

func configureRelease(config *sarama.Config) { config.Consumer.IsolationLevel = sarama.ReadCommitted }
