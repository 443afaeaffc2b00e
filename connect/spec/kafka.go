package spec

import (
	"errors"
	"fmt"
	"net"
	"slices"
)

// Kafka is a topic that gets a record for each message.
type Kafka struct {
	Brokers   []string `yaml:"brokers" json:"brokers"`
	Login     `yaml:",inline"`
	SASL      string `yaml:"sasl,omitempty" json:"sasl,omitempty"`
	Plaintext bool   `yaml:"plaintext,omitempty" json:"plaintext,omitempty"`
	Topic     string `yaml:"topic" json:"topic"`
}

func (k *Kafka) check() error {
	bad := func(address string) bool {
		host, port, err := net.SplitHostPort(address)
		return err != nil || host == "" || !matches(`\d{1,5}`, port)
	}
	switch {
	case len(k.Brokers) == 0 || slices.ContainsFunc(k.Brokers, bad):
		return errors.New("kafka.brokers is not understood: write [HOST:PORT, HOST:PORT]")
	case !matches(`[A-Za-z0-9._-]{1,249}`, k.Topic):
		return fmt.Errorf("kafka.topic is %.80q: Kafka takes letters, digits, dots, dashes and underscores", k.Topic)
	case !matches(`|plain|scram-sha-256|scram-sha-512`, k.SASL):
		return fmt.Errorf("kafka.sasl is %.20q: write plain, scram-sha-256 or scram-sha-512", k.SASL)
	}
	return k.Login.check(!k.Plaintext, k.User)
}
