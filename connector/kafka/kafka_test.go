package kafka

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mqcluster/mqcluster/connector/sink/sinktest"
	"github.com/mqcluster/mqcluster/connector/spec"
	"github.com/mqcluster/mqcluster/mqtt/codec"
)

const source = 7

func start(t *testing.T, options ...kfake.Opt) *kfake.Cluster {
	t.Helper()
	k, err := kfake.NewCluster(append(options, kfake.NumBrokers(1), kfake.SeedTopics(1, "lake"))...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(k.Close)
	return k
}

func plainSpec(t *testing.T, k *kfake.Cluster, top, keys string) *spec.Spec {
	return sinktest.Spec(t, sinktest.Files{"pw": "secret"}, "%s\nkafka: {brokers: ['%s'], topic: lake, plaintext: true, %s}", top, k.ListenAddrs()[0], keys)
}

func open(t *testing.T, s *spec.Spec) *Topic {
	t.Helper()
	topic, err := Open(t.Context(), s.Kafka, source)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(topic.Close)
	return topic
}

// write sends topics and payloads, and fails unless they fare as sinktest.OutcomeLetters spells it.
func write(t *testing.T, s *spec.Spec, fates string, pairs ...string) error {
	t.Helper()
	err := open(t, s).Write(t.Context(), sinktest.Messages(t, s, pairs...))
	if got := sinktest.OutcomeLetters(err, len(pairs)/2); got != fates {
		t.Errorf("the messages fared %s, want %s: %v", got, fates, err)
	}
	return err
}

// stored returns all records of the topic.
func stored(t *testing.T, k *kfake.Cluster) (all []*kgo.Record) {
	t.Helper()
	reader, err := kgo.NewClient(kgo.SeedBrokers(k.ListenAddrs()...), kgo.ConsumeTopics("lake"))
	if err != nil {
		t.Fatal(err)
	}
	defer reader.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for int64(len(all)) < k.PartitionInfo("lake", 0).HighWatermark && ctx.Err() == nil {
		all = append(all, reader.PollFetches(ctx).Records()...)
	}
	return all
}

// refuse has the cluster answer each batch for which judge returns an error with that error.
func refuse(k *kfake.Cluster, judge func(*kmsg.RecordBatch) *kerr.Error) {
	k.ControlKey(int16(kmsg.Produce), func(r kmsg.Request) (kmsg.Response, error, bool) {
		k.KeepControl()
		q := r.(*kmsg.ProduceRequest)
		var batch kmsg.RecordBatch
		if err := batch.ReadFrom(q.Topics[0].Partitions[0].Records); err != nil {
			return nil, err, true
		}
		refusal := judge(&batch)
		if refusal == nil {
			return nil, nil, false
		}
		answer := q.ResponseKind().(*kmsg.ProduceResponse)
		answer.Topics = []kmsg.ProduceResponseTopic{{Topic: q.Topics[0].Topic, TopicID: q.Topics[0].TopicID, Partitions: []kmsg.ProduceResponseTopicPartition{{ErrorCode: refusal.Code}}}}
		return answer, nil, true
	})
}

func TestRecords(t *testing.T) {
	t.Parallel()
	const head = "key: p/a\nunit: C\nmqcluster-client: dev\nmqcluster-source: 7\nmqcluster-at: 1\n"
	for mapping, want := range map[string][]string{
		"": {head + "\n" + `[{"t":"21,5"},{"t":2}]`},
		"map: {each: payload, fields: {dev: topic.2, t: item.t float}}": {head + "mqcluster-row: 0\n\n" + `{"dev":"a","t":21.5}`, head + "mqcluster-row: 1\n\n" + `{"dev":"a","t":2}`},
	} {
		k := start(t)
		s := plainSpec(t, k, mapping, "")
		batch := sinktest.Messages(t, s, "p/a", `[{"t":"21,5"},{"t":2}]`)
		batch[0].Properties = codec.AppendUserProperty(codec.AppendUserProperty(nil, "unit", "C"), "mqcluster-at", "9")
		for _, send := range []bool{false, true} {
			trial, err := DryRun(t.Context(), s.Kafka, source, batch, send)
			if diff := cmp.Diff(want, trial.Written); diff != "" || err != nil || !strings.Contains(trial.Found(), "compression: none") {
				t.Error(diff, err, trial.Found())
			}
		}
		var got []string
		for _, r := range stored(t, k) {
			if got = append(got, formatRecord(r)); !r.Timestamp.Equal(batch[0].Time) {
				t.Errorf("the time is %v", r.Timestamp)
			}
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("only the trial that sends leaves records: %s", diff)
		}
	}
}

func TestCompression(t *testing.T) {
	t.Parallel()
	for keys, want := range map[string]uint8{"": 2, "compression: none": 0, "compression: gzip": 1, "compression: snappy": 2, "compression: lz4": 3, "compression: zstd": 4} {
		k := start(t)
		_ = write(t, plainSpec(t, k, "", keys), "d", "a", strings.Repeat("21.5 ", 200))
		if got := stored(t, k)[0].Attrs.CompressionType(); got != want {
			t.Errorf("%q: codec %d, want %d", keys, got, want)
		}
	}
}

// TestBrokerWithoutCompression has the rule that franz-go's README gives for Azure Event Hubs.
func TestBrokerWithoutCompression(t *testing.T) {
	t.Parallel()
	k := start(t)
	refuse(k, func(b *kmsg.RecordBatch) *kerr.Error {
		if b.Attributes&7 != 0 {
			return kerr.UnsupportedForMessageFormat
		}
		return nil
	})
	pairs := []string{"a", strings.Repeat("x", 1000), "b", "1"}
	if err := write(t, plainSpec(t, k, "", ""), "ff", pairs...); !strings.Contains(err.Error(), "set compression: none") {
		t.Error(err)
	}
	_ = write(t, plainSpec(t, k, "", "compression: none"), "dd", pairs...)
}

func TestRejectedRecordsLeaveTheOthersInOrder(t *testing.T) {
	t.Parallel()
	k := start(t)
	refuse(k, func(b *kmsg.RecordBatch) *kerr.Error {
		if bytes.Contains(b.Records, []byte("invalid")) {
			return kerr.InvalidRecord
		}
		return nil
	})
	var pairs, want, got []string
	const fates = "ddrddddrrdLd"
	for i, fate := range fates {
		payload := map[rune]string{'d': strconv.Itoa(i), 'r': "invalid", 'L': strings.Repeat("x", maxRecordSize)}[fate]
		if pairs = append(pairs, "a", payload); fate == 'd' {
			want = append(want, payload)
		}
	}
	_ = write(t, plainSpec(t, k, "", "compression: none"), strings.ReplaceAll(fates, "L", "r"), pairs...)
	for _, r := range stored(t, k) {
		got = append(got, string(r.Value))
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}

func TestWriteEndsWithItsContext(t *testing.T) {
	t.Parallel()
	k := start(t)
	s := plainSpec(t, k, "", "")
	ctx, cancel := context.WithCancel(t.Context())
	k.ControlKey(int16(kmsg.Produce), func(kmsg.Request) (kmsg.Response, error, bool) {
		k.KeepControl()
		cancel()
		return nil, nil, true // never answered
	})
	topic := open(t, s)
	for range 2 { // the second time the client is closed already
		if err := topic.Write(ctx, sinktest.Messages(t, s, "a", "1")); sinktest.OutcomeLetters(err, 1) != "f" {
			t.Error(err)
		}
	}
}

func TestTryFindsWhatCannotWork(t *testing.T) {
	t.Parallel()
	acl := func(op kmsg.ACLOperation) kfake.ACL {
		return kfake.ACL{Resource: kmsg.ACLResourceTypeTopic, Name: "lake", Pattern: kmsg.ACLResourcePatternTypeLiteral, Operation: op, Allow: true}
	}
	k := start(t, kfake.EnableSASL(), kfake.EnableACLs(),
		kfake.User("PLAIN", "reader", "secret", acl(kmsg.ACLOperationRead)), kfake.User("PLAIN", "writer", "secret", acl(kmsg.ACLOperationWrite)), kfake.User("PLAIN", "nobody", "secret"))
	for user, want := range map[string]string{"writer": "<nil>", "reader": "may not write", "nobody": "allow the user to write"} {
		_, err := DryRun(t.Context(), plainSpec(t, k, "", "sasl: plain, password_file: pw, user: "+user).Kafka, source, nil, false)
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: %v", user, err)
		}
	}
}

// TestOAuthBearer answers the SASL requests itself, because kfake has no OAUTHBEARER.
func TestOAuthBearer(t *testing.T) {
	t.Parallel()
	issuer := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, secret, _ := r.BasicAuth(); secret != "secret" {
			w.WriteHeader(http.StatusUnauthorized)
		}
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprint(w, `{"access_token": "granted", "expires_in": 3600}`)
	}))
	defer issuer.Close()
	k := start(t, kfake.TLS(&tls.Config{Certificates: issuer.TLS.Certificates}))
	k.ControlKey(int16(kmsg.SASLHandshake), func(r kmsg.Request) (kmsg.Response, error, bool) {
		k.KeepControl()
		answer := r.ResponseKind().(*kmsg.SASLHandshakeResponse)
		if r.(*kmsg.SASLHandshakeRequest).Mechanism != "OAUTHBEARER" {
			answer.ErrorCode = kerr.UnsupportedSaslMechanism.Code
		}
		return answer, nil, true
	})
	var logins atomic.Int32
	k.ControlKey(int16(kmsg.SASLAuthenticate), func(r kmsg.Request) (kmsg.Response, error, bool) {
		k.KeepControl()
		answer := r.ResponseKind().(*kmsg.SASLAuthenticateResponse)
		if logins.Add(1); string(r.(*kmsg.SASLAuthenticateRequest).SASLAuthBytes) != "n,,\x01auth=Bearer granted\x01logicalCluster=lkc-1\x01\x01" {
			answer.ErrorCode = kerr.SaslAuthenticationFailed.Code
		}
		return answer, nil, true
	})
	files := sinktest.Files{"ca": sinktest.CA(issuer), "right": "secret", "wrong": "hush", "token": "granted"}
	oauth := "oauth: {token_url: '" + issuer.URL + "', ca_file: ca, client_id: me, client_secret_file: "
	for keys, fails := range map[string]string{oauth + "right}": "", "token_file: token": "", oauth + "wrong}": "returned 401", "token_file: wrong": "SASL_AUTHENTICATION_FAILED"} {
		s := sinktest.Spec(t, files, "kafka: {brokers: ['%s'], topic: lake, ca_file: ca, sasl: oauthbearer, sasl_extensions: {logicalCluster: lkc-1}, %s}", k.ListenAddrs()[0], keys)
		if before := logins.Load(); fails == "" {
			if _ = write(t, s, "d", "a", "1"); logins.Load() == before {
				t.Errorf("%s: it did not log in", keys)
			}
		} else if _, err := Open(t.Context(), s.Kafka, source); err == nil || !strings.Contains(err.Error(), fails) || strings.Contains(err.Error(), "hush") {
			t.Errorf("%s: %v", keys, err)
		}
	}
}
