// Package kafka writes each message as a record of one Kafka topic, at least once. The key is the
// MQTT topic, so that its messages share a partition and keep their order.
package kafka

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/mqcluster/mqcluster/broker/codec"
	"github.com/mqcluster/mqcluster/connect/sink"
	"github.com/mqcluster/mqcluster/connect/spec"
	"github.com/mqcluster/mqcluster/outbound"
)

// Topic is a sink.Target.
type Topic struct {
	client *kgo.Client
	source []byte
}

// maxRecord is a little less than the library's and Kafka's default for a batch, in bytes.
const maxRecord = 999_000

// Open logs in and sees that the topic is there. source tells the places of this log from those
// of another.
func Open(ctx context.Context, s *spec.Kafka, source int64) (*Topic, error) {
	settings, err := s.TLS()
	if err != nil {
		return nil, err
	}
	if s.Plaintext {
		settings = nil
	}
	client, err := kgo.NewClient(
		kgo.SeedBrokers(s.Brokers...), kgo.ClientID("mqcluster"), kgo.DefaultProduceTopic(s.Topic), kgo.SASL(mechanisms(s)...),
		kgo.RequiredAcks(kgo.AllISRAcks()), kgo.RecordRetries(5), kgo.RequestRetries(len(s.Brokers)), kgo.DisableClientMetrics(),
		kgo.Dialer(func(ctx context.Context, _, address string) (net.Conn, error) {
			return outbound.DialTLS(ctx, address, settings)
		}),
	)
	if err != nil {
		return nil, err
	}
	ask := kmsg.NewPtrMetadataRequest()
	ask.Topics = []kmsg.MetadataRequestTopic{{Topic: &s.Topic}}
	answer, err := ask.RequestWith(ctx, client)
	if err == nil && len(answer.Topics) > 0 && answer.Topics[0].ErrorCode != 0 {
		err = fmt.Errorf("make topic %s and let the user write to it: %w", s.Topic, kerr.ErrorForCode(answer.Topics[0].ErrorCode))
	}
	if err != nil {
		client.Close()
		return nil, err
	}
	return &Topic{client, strconv.AppendInt(nil, source, 10)}, nil
}

// mechanisms are those to choose from, the best first.
func mechanisms(s *spec.Kafka) []sasl.Mechanism {
	proof := scram.Auth{User: s.User, Pass: s.Secrets.Password}
	all := []sasl.Mechanism{proof.AsSha512Mechanism(), proof.AsSha256Mechanism(), plain.Auth{User: s.User, Pass: s.Secrets.Password}.AsMechanism()}
	return slices.DeleteFunc(all, func(m sasl.Mechanism) bool {
		return s.User == "" || s.SASL != "" && !strings.EqualFold(m.Name(), s.SASL)
	})
}

// Batch implements sink.Target.
func (*Topic) Batch() int { return 1000 }

// Close implements sink.Target.
func (t *Topic) Close() { t.client.Close() }

// Write implements sink.Target.
func (t *Topic) Write(ctx context.Context, batch []sink.Message) error {
	records := make([]*kgo.Record, len(batch))
	for i := range batch {
		m := &batch[i]
		// Before anything is sent: the others of the batch would come twice.
		if size := m.Size() + len(m.Publisher); size > maxRecord {
			return &sink.Unfit{Reason: fmt.Sprintf("the message has %d bytes, and a record may have %d", size, maxRecord)}
		}
		records[i] = t.record(m)
	}
	// The library does not give up a request whose outcome it does not know.
	defer context.AfterFunc(ctx, t.client.Close)()
	err := t.client.ProduceSync(ctx, records...).FirstErr()
	for _, unfit := range []error{kerr.MessageTooLarge, kerr.RecordListTooLarge, kerr.InvalidRecord, kerr.InvalidTimestamp} {
		if errors.Is(err, unfit) {
			return &sink.Unfit{Reason: err.Error()}
		}
	}
	if err != nil && ctx.Err() != nil {
		return errors.New("no acknowledgement came from Kafka in time")
	}
	return err
}

func (t *Topic) record(m *sink.Message) *kgo.Record {
	r := &kgo.Record{Key: []byte(m.Topic), Value: m.Payload, Timestamp: m.Time}
	header := func(key string, value []byte) {
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: key, Value: value})
	}
	for key, value := range codec.Users(m.Properties) {
		if key := string(key); !strings.HasPrefix(key, "mqcluster-") { // no publisher speaks for the cluster
			header(key, value)
		}
	}
	header("mqcluster-client", []byte(m.Publisher))
	header("mqcluster-source", t.source)
	if m.At != 0 {
		header("mqcluster-at", strconv.AppendUint(nil, uint64(m.At), 10))
	}
	return r
}
