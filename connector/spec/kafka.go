package spec

import (
	"errors"
	"fmt"
	"net"
	"slices"

	"github.com/mqcluster/mqcluster/internal/fault"
)

// Kafka configures a sink that produces a Kafka record for each message, or for each of its mapped rows.
type Kafka struct {
	Brokers []string `yaml:"brokers" json:"brokers"`
	Login   `yaml:",inline"`
	SASL    string `yaml:"sasl,omitempty" json:"sasl,omitempty"`
	// SASLExtensions are sent with an OAUTHBEARER login (KIP-342).
	SASLExtensions map[string]string `yaml:"sasl_extensions,omitempty" json:"sasl_extensions,omitempty"`
	Plaintext      bool              `yaml:"plaintext,omitempty" json:"plaintext,omitempty"`
	Topic          string            `yaml:"topic" json:"topic"`
	// Compression is snappy if empty.
	Compression string `yaml:"compression,omitempty" json:"compression,omitempty"`
}

// OAuthBearer is the value of Kafka.SASL for a login with a token.
const OAuthBearer = "oauthbearer"

func (k *Kafka) check() error {
	bad := func(address string) bool {
		host, port, err := net.SplitHostPort(address)
		return err != nil || host == "" || !fullMatch(`\d{1,5}`, port)
	}
	switch hasToken := k.TokenFile != "" || k.OAuth != nil; {
	case len(k.Brokers) == 0 || slices.ContainsFunc(k.Brokers, bad):
		return fault.KafkaBrokersInvalid.New()
	case !fullMatch(`[A-Za-z0-9._-]{1,249}`, k.Topic):
		return fault.KafkaTopicInvalid.New(k.Topic)
	case !fullMatch(`|plain|scram-sha-256|scram-sha-512|oauthbearer`, k.SASL):
		return fmt.Errorf("invalid kafka.sasl %.20q: use plain, scram-sha-256, scram-sha-512 or oauthbearer", k.SASL)
	case hasToken && k.SASL != OAuthBearer:
		return errors.New("Kafka accepts an access token only with OAUTHBEARER: add sasl: oauthbearer")
	case !hasToken && k.SASL == OAuthBearer:
		return errors.New("sasl: oauthbearer requires an access token: add oauth or token_file")
	case !hasToken && len(k.SASLExtensions) > 0:
		return errors.New("kafka.sasl_extensions requires sasl: oauthbearer")
	case !fullMatch(`|none|gzip|snappy|lz4|zstd`, k.Compression):
		return fmt.Errorf("invalid kafka.compression %.20q: use none, gzip, snappy, lz4 or zstd", k.Compression)
	}
	for key, value := range k.SASLExtensions {
		if !fullMatch(`[A-Za-z]+`, key) || key == "auth" || !fullMatch(`[ -~]+`, value) {
			return fmt.Errorf("invalid entry %.40q in kafka.sasl_extensions: a name must contain only letters and must not be auth, and a value must be printable ASCII", key)
		}
	}
	return k.Login.check(!k.Plaintext, k.User)
}
