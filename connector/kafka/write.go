package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/mqcluster/mqcluster/connector/sink"
	"github.com/mqcluster/mqcluster/connector/spec"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/codec"
)

// maxRecordSize is slightly below the default batch limit of Kafka and its client library, in bytes.
const maxRecordSize = 999_000

// entry is a Kafka record to produce, with the index of its message in the batch.
type entry struct {
	record  kgo.Record
	message int
}

// Write produces a batch and waits for Kafka's acknowledgements. Any error is a sink.Outcomes.
func (t *Topic) Write(ctx context.Context, batch []sink.Message) error {
	entries, outcomes := t.buildEntries(batch)
	// The library never abandons a request with an unknown outcome, so close the client when ctx ends.
	defer context.AfterFunc(ctx, t.client.Close)()
	// One bad record fails a whole Kafka batch. Bisect to find it, without resending accepted records.
	for size := len(entries); len(entries) > 0; {
		n := min(size, len(entries))
		var again []entry
		var failure error
		for i, err := range t.produce(ctx, entries[:n]) {
			switch e := entries[i]; {
			case err == nil:
			case isRecordError(err) && n == 1:
				outcomes[e.message] = &sink.RejectedError{Reason: err}
			case isRecordError(err), isAmbiguous(err) && n > 1:
				again = append(again, e)
			default:
				again, failure = append(again, e), cmp.Or(failure, t.explainError(ctx, err))
			}
		}
		if len(again) > 0 {
			size = max(len(again)/2, 1)
		} else if outcomes[entries[0].message] == nil {
			size = 2 * n
		}
		entries = entries[n-len(again):]
		if copy(entries, again); failure != nil {
			for _, e := range entries {
				outcomes[e.message] = failure
			}
			break
		}
	}
	if cmp.Or(outcomes...) == nil {
		return nil
	}
	return outcomes
}

// produce sends the entries, waits for all of them, and returns the error of each.
func (t *Topic) produce(ctx context.Context, entries []entry) []error {
	results := make([]error, len(entries))
	var done sync.WaitGroup
	done.Add(len(entries))
	for i, e := range entries { // e is a copy, because the library modifies a record.
		t.client.Produce(ctx, &e.record, func(_ *kgo.Record, err error) {
			results[i] = err
			done.Done()
		})
	}
	_ = t.client.Flush(ctx) // Any error also appears in results.
	done.Wait()
	return results
}

// isRecordError reports whether Kafka rejected a record for its size or content, so that a retry is useless.
func isRecordError(err error) bool {
	return slices.ContainsFunc([]error{kerr.MessageTooLarge, kerr.RecordListTooLarge, kerr.InvalidRecord, kerr.InvalidTimestamp},
		func(unfit error) bool { return errors.Is(err, unfit) })
}

// isAmbiguous reports whether an error can be caused by one record as well as by the broker.
func isAmbiguous(err error) bool {
	return errors.Is(err, kerr.UnknownServerError) || errors.Is(err, kerr.CorruptMessage) || errors.Is(err, kerr.PolicyViolation)
}

func (t *Topic) explainError(ctx context.Context, err error) error {
	switch {
	case ctx.Err() != nil:
		return errors.New("the Kafka broker did not acknowledge the write in time")
	case isAmbiguous(err):
		return &sink.AmbiguousError{Err: err}
	case errors.Is(err, kerr.TopicAuthorizationFailed):
		return fault.KafkaTopicUnusable.New(t.client.OptValue(kgo.DefaultProduceTopic), err)
	case errors.Is(err, kerr.ClusterAuthorizationFailed):
		return fmt.Errorf("grant the user IdempotentWrite on the cluster, which Kafka requires before version 2.8: %w", err)
	case t.compression != "none" && (errors.Is(err, kerr.UnsupportedForMessageFormat) || errors.Is(err, kerr.UnsupportedCompressionType)):
		return fmt.Errorf("the broker may not support %s; set compression: none: %w", t.compression, err)
	}
	return err
}

// buildEntries returns the records of a batch in order. If one is too large or cannot be encoded, its message
// gets no records and is marked as rejected in the outcomes.
func (t *Topic) buildEntries(batch []sink.Message) ([]entry, sink.Outcomes) {
	entries, outcomes := make([]entry, 0, len(batch)), make(sink.Outcomes, len(batch))
	for i := range batch {
		m, before := &batch[i], len(entries)
		if err := m.CheckFinite(); err != nil {
			outcomes[i] = &sink.RejectedError{Reason: err, Final: true}
			continue
		}
		record := kgo.Record{Key: []byte(m.Topic), Value: m.Payload, Timestamp: m.Time, Headers: t.headers(m)}
		if m.Rows == nil {
			entries = append(entries, entry{record, i})
		}
		for n, row := range m.Rows {
			r := record
			r.Value = row.AppendJSON(nil)
			r.Headers = append(slices.Clip(r.Headers), kgo.RecordHeader{Key: "mqcluster-row", Value: strconv.AppendInt(nil, int64(n), 10)})
			entries = append(entries, entry{r, i})
		}
		for _, e := range entries[before:] {
			if size := m.Size() - len(m.Payload) + len(e.record.Value) + len(m.Publisher); size > maxRecordSize {
				reason := fmt.Errorf("the message is %d bytes long, but the record size limit is %d", size, maxRecordSize)
				entries, outcomes[i] = entries[:before], &sink.RejectedError{Reason: reason, Final: true}
				break
			}
		}
	}
	return entries, outcomes
}

func (t *Topic) headers(m *sink.Message) (all []kgo.RecordHeader) {
	header := func(key string, value []byte) { all = append(all, kgo.RecordHeader{Key: key, Value: value}) }
	for key, value := range codec.UserProperties(m.Properties) {
		if key := string(key); !strings.HasPrefix(key, "mqcluster-") { // A publisher must not forge our headers.
			header(key, value)
		}
	}
	header("mqcluster-client", []byte(m.Publisher))
	header("mqcluster-source", t.source)
	if m.At != 0 {
		header("mqcluster-at", strconv.AppendUint(nil, uint64(m.At), 10))
	}
	return all
}

// DryRun logs in, checks the topic and shows the records for the samples. It produces them only if send is
// set, because a record cannot be undone, and most consumers read even those of an aborted transaction.
func DryRun(ctx context.Context, s *spec.Kafka, source int64, samples []sink.Message, send bool) (trial sink.DryRunResult, err error) {
	t, err := Open(ctx, s, source)
	if err != nil {
		return trial, err
	}
	defer t.Close()
	if t.readOnly {
		return trial, fault.KafkaTopicReadOnly.New(s.Topic)
	}
	if _, _, err := t.client.ProducerID(ctx); errors.Is(err, kerr.ClusterAuthorizationFailed) {
		return trial, t.explainError(ctx, err)
	}
	entries, outcomes := t.buildEntries(samples)
	for _, e := range entries {
		trial.Written = append(trial.Written, formatRecord(&e.record))
	}
	trial.Findings = []error{fault.FoundTopic.New()}
	if send && len(entries) > 0 {
		trial.Findings[0] = fault.FoundTopicAndSent.New(len(entries))
		err = t.Write(ctx, samples)
	} else if cmp.Or(outcomes...) != nil {
		err = outcomes
	}
	// Even a sample that is sent may be too small to be compressed.
	if t.compression != "none" {
		trial.Findings = append(trial.Findings, fault.FoundCompressionUnchecked.New(t.compression))
	}
	return trial, err
}

func formatRecord(r *kgo.Record) string {
	var b strings.Builder
	fmt.Fprintf(&b, "key: %s\n", r.Key)
	for _, h := range r.Headers {
		fmt.Fprintf(&b, "%s: %s\n", h.Key, h.Value)
	}
	if utf8.Valid(r.Value) {
		fmt.Fprintf(&b, "\n%s", r.Value)
	} else {
		fmt.Fprintf(&b, "\n%q", r.Value)
	}
	return b.String()
}
