// Package kafka writes each message, or each of its mapped rows, as a record of one Kafka topic, at least
// once. The key is the MQTT topic, so that its messages share a partition and keep their order.
package kafka

import (
	"cmp"
	"context"
	"errors"
	"io"
	"math"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/mqcluster/mqcluster/connector/bearer"
	"github.com/mqcluster/mqcluster/connector/spec"
	"github.com/mqcluster/mqcluster/internal/dial"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// Topic is a sink.Target that produces to one Kafka topic.
type Topic struct {
	client      *kgo.Client
	source      []byte
	compression string
	// readOnly means that Kafka's metadata shows no write permission. Only a dry run relies on it.
	readOnly bool
}

// Open logs in to Kafka and checks that the topic exists. source identifies this cluster's Raft log in record
// headers, because the same positions occur in other Raft logs.
func Open(ctx context.Context, s *spec.Kafka, source int64) (*Topic, error) {
	logins, err := saslMechanisms(ctx, s)
	if err != nil {
		return nil, err
	}
	t, err := openWith(ctx, s, source, logins)
	if len(logins) > 1 && (errors.Is(err, kerr.SaslAuthenticationFailed) || errors.Is(err, io.EOF)) {
		// A broker may offer SCRAM-SHA-512 although this user has only SCRAM-SHA-256. PLAIN is not tried after a
		// refusal, because it reveals the password.
		if t, err := openWith(ctx, s, source, logins[1:2]); !errors.Is(err, kerr.UnsupportedSaslMechanism) {
			return t, err
		}
	}
	return t, err
}

func openWith(ctx context.Context, s *spec.Kafka, source int64, logins []sasl.Mechanism) (*Topic, error) {
	settings, err := s.TLS()
	if err != nil {
		return nil, err
	}
	if s.Plaintext {
		settings = nil
	}
	t := &Topic{source: strconv.AppendInt(nil, source, 10), compression: cmp.Or(s.Compression, "snappy")}
	codec := map[string]kgo.CompressionCodec{
		"none": kgo.NoCompression(), "gzip": kgo.GzipCompression(), "snappy": kgo.SnappyCompression(), "lz4": kgo.Lz4Compression(), "zstd": kgo.ZstdCompression(),
	}[t.compression]
	t.client, err = kgo.NewClient(
		kgo.SeedBrokers(s.Brokers...), kgo.ClientID("mqcluster"), kgo.DefaultProduceTopic(s.Topic), kgo.SASL(logins...),
		kgo.RequiredAcks(kgo.AllISRAcks()), kgo.RecordRetries(5), kgo.RequestRetries(len(s.Brokers)), kgo.DisableClientMetrics(),
		kgo.ProducerBatchCompression(codec),
		// A failed record also fails all later records of its partition, but only those already buffered. So
		// buffer a whole write before sending any of it, and no record can overtake a failed one.
		kgo.ManualFlushing(), kgo.MaxBufferedRecords(math.MaxInt32),
		kgo.Dialer(func(ctx context.Context, _, address string) (net.Conn, error) {
			return dial.DialTLS(ctx, address, settings)
		}),
	)
	if err != nil {
		return nil, err
	}
	if err := t.checkTopic(ctx, s.Topic); err != nil {
		t.Close()
		return nil, err
	}
	return t, nil
}

// checkTopic checks that the topic exists, and sets t.readOnly if Kafka reports the user's permissions.
func (t *Topic) checkTopic(ctx context.Context, name string) error {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics, req.IncludeTopicAuthorizedOperations = []kmsg.MetadataRequestTopic{{Topic: &name}}, true
	resp, err := req.RequestWith(ctx, t.client)
	if err != nil || len(resp.Topics) == 0 {
		return err
	}
	found := resp.Topics[0]
	if found.ErrorCode != 0 {
		return fault.KafkaTopicUnusable.New(name, kerr.ErrorForCode(found.ErrorCode))
	}
	t.readOnly = found.AuthorizedOperations > 0 && found.AuthorizedOperations&(1<<kmsg.ACLOperationWrite|1<<kmsg.ACLOperationAll) == 0
	return nil
}

// saslMechanisms returns the SASL mechanisms that the configuration allows, strongest first.
func saslMechanisms(ctx context.Context, s *spec.Kafka) ([]sasl.Mechanism, error) {
	if s.SASL == spec.OAuthBearer {
		tokens, err := bearer.New(&s.Login)
		if err != nil {
			return nil, err
		}
		// Get a token now, so that a failing request is not repeated for each broker.
		if _, err := tokens.Token(ctx); err != nil {
			return nil, err
		}
		return []sasl.Mechanism{oauth.Oauth(func(ctx context.Context) (oauth.Auth, error) {
			token, err := tokens.Token(ctx)
			return oauth.Auth{Token: token, Extensions: s.SASLExtensions}, err
		})}, nil
	}
	scramAuth := scram.Auth{User: s.User, Pass: s.Secrets.Password}
	all := []sasl.Mechanism{scramAuth.AsSha512Mechanism(), scramAuth.AsSha256Mechanism(), plain.Auth{User: s.User, Pass: s.Secrets.Password}.AsMechanism()}
	return slices.DeleteFunc(all, func(m sasl.Mechanism) bool {
		return s.User == "" || s.SASL != "" && !strings.EqualFold(m.Name(), s.SASL)
	}), nil
}

// MaxBatch returns the maximum number of messages for one Write.
func (*Topic) MaxBatch() int { return 1000 }

// Close closes the connections to Kafka.
func (t *Topic) Close() { t.client.Close() }
