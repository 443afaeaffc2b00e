package connector

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/api/connector"
	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/connector/sink"
	"github.com/mqcluster/mqcluster/connector/sparkplug"
	"github.com/mqcluster/mqcluster/connector/spec"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

const (
	maxDryRunRows = 100
	// samplePos is a Raft log position that no real message has, so that a receiver that drops duplicates will
	// not mistake a real message for a sample.
	samplePos session.Pos = 1
)

// DryRun performs a dry run of a connector definition: it logs in to the target and stores nothing in the
// cluster. A sample takes the path of a real message as far as that can be undone, unless q.Send is set.
func (m *Manager) DryRun(ctx context.Context, q connector.TrialRequest) (t connector.Trial, err error) {
	q.Request.Name, t.Node = q.Name, m.Cluster.Node()
	s, err := m.parseDryRun(q)
	if err != nil {
		return t, err
	}
	if err := validateDryRun(s, &q); err != nil {
		return t, fault.As(fault.Invalid, err)
	}
	if t.Loses, err = m.describeEditLoss(s); err != nil {
		return t, err
	}
	t.Warnings, t.WarningCodes = fault.Texts(s.Map.Warnings()), fault.CodesOf(s.Map.Warnings())
	tr, err := m.newTransformer(s)
	if err != nil {
		return t, err
	}
	var samples []sink.Message
	var unread unreadableFields
	if q.Sample != nil || q.LiveSeconds > 0 {
		sample, err := m.sampleMessage(ctx, s, &q, tr)
		if err != nil {
			return t, err
		}
		out, rejected, err := tr.transform(&sample)
		if err != nil {
			return t, err
		}
		if t.Sample, t.Filtered, t.Transient = toAPISample(&sample), out.Filtered, out.Transient; rejected != nil {
			t.Rejected, t.RejectedCode = describe(rejected)
		} else if !out.Filtered {
			sample.At = samplePos
			samples = append(samples, sample)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, openTimeout)
	defer cancel()
	found, err := m.dryRunTarget(ctx, s, samples, q.Send)
	for i := range samples {
		unread.addRows(&samples[i])
		for _, row := range samples[i].Rows[:min(len(samples[i].Rows), maxDryRunRows)] {
			t.Rows = append(t.Rows, row.AppendJSON(nil))
		}
		t.RowCount = len(samples[i].Rows)
	}
	t.Found, t.FoundCodes = found.Found(), fault.CodesOf(found.Findings)
	t.Written, t.Unreadable = found.Written[:min(len(found.Written), maxDryRunRows)], unread
	return addTargetError(t, &q, err)
}

// parseDryRun returns the definition in q with its secrets, which for an edit include the stored ones.
func (m *Manager) parseDryRun(q connector.TrialRequest) (*spec.Spec, error) {
	if !q.Edit {
		return m.parseAndCheck(q.Request)
	}
	rec := m.Store.Connectors()[q.Name]
	if rec == nil {
		return nil, NotFoundError(q.Name)
	}
	d, err := m.ParseDeclaration(q.Request, rec)
	if err != nil {
		return nil, fault.As(cmp.Or(fault.KindOf(err), fault.Invalid), err)
	}
	return d.Spec, CheckConflicts(d.Spec, m.Specs())
}

// addTargetError adds the target's error to the dry run result t, so that a mapping can be developed while
// its target is not ready. Without a sample or q.Report, it returns an error instead.
func addTargetError(t connector.Trial, q *connector.TrialRequest, err error) (connector.Trial, error) {
	if each, is := errors.AsType[sink.Outcomes](err); is {
		err = cmp.Or(each...)
	}
	switch _, unfit := errors.AsType[*sink.RejectedError](err); {
	case err == nil:
	case t.Sample == nil && !q.Report:
		return t, fault.Errorf(fault.Conflict, "connector %s would not run on node %s: %s", q.Name, t.Node, oneLine(err.Error()))
	case unfit:
		t.Rejected, t.RejectedCode = describe(err)
	default:
		t.Problem, t.ProblemCode = describe(err)
		t.Cause = causeOf(err.Error(), t.ProblemCode)
	}
	return t, nil
}

func validateDryRun(s *spec.Spec, q *connector.TrialRequest) error {
	switch wanted := q.Sample != nil || q.LiveSeconds != 0; {
	case wanted && s.MQTT != nil:
		return errors.New("a dry run of a bridge does not take a message")
	case q.Sample != nil && q.LiveSeconds != 0:
		return errors.New("specify a message or wait for a live one, but not both")
	case q.LiveSeconds < 0 || q.LiveSeconds > connector.MaxLiveSeconds:
		return errors.New("the wait for a live message cannot exceed 5 minutes")
	case q.Send && !wanted:
		return errors.New("there is nothing to send: specify a message or wait for a live one")
	case q.Send && s.Postgres != nil:
		return errors.New("sending applies only to webhooks and Kafka: a PostgreSQL row is always written and rolled back")
	}
	return nil
}

// sampleMessage returns the message for a dry run: the one in q, or a live one. It has no position.
func (m *Manager) sampleMessage(ctx context.Context, s *spec.Spec, q *connector.TrialRequest, tr *transformer) (sink.Message, error) {
	if q.Sample == nil {
		return m.awaitSample(ctx, s.From, time.Duration(q.LiveSeconds)*time.Second, tr)
	}
	given := q.Sample
	msg := session.Message{Topic: given.Topic, Payload: given.Payload, QoS: 1, Publisher: cmp.Or(given.Client, "dry-run")}
	texts := []string{given.Client, given.ContentType}
	if given.ContentType != "" {
		msg.Properties = codec.AppendContentType(nil, given.ContentType)
	}
	for _, pair := range given.Properties {
		msg.Properties, texts = codec.AppendUserProperty(msg.Properties, pair[0], pair[1]), append(texts, pair[:]...)
	}
	switch err := topics.ValidTopic(given.Topic); {
	case err != nil:
		return sink.Message{}, fault.SampleTopicInvalid.New(given.Topic, err)
	case !slices.ContainsFunc(s.From, func(filter string) bool { return topics.Match(filter, given.Topic) }):
		return sink.Message{}, fault.SampleNotMatched.New(given.Topic)
	case max(len(given.Payload), len(given.Birth)) > connector.MaxSample, slices.ContainsFunc(texts, func(text string) bool { return len(text) > 1<<16-1 }):
		return sink.Message{}, fault.Errorf(fault.Invalid, "a dry run accepts a payload of up to %d MiB and properties of up to 65,535 bytes", connector.MaxSample>>20)
	}
	if len(given.Birth) > 0 {
		topic := sparkplug.BirthTopic(given.Topic)
		if _, err := sparkplug.ParseBirth(given.Birth); err != nil {
			return sink.Message{}, fault.Errorf(fault.Invalid, "the birth message cannot be read: %v", err)
		} else if tr.births == nil || topic == "" || topic == given.Topic {
			return sink.Message{}, fault.Errorf(fault.Invalid, "a birth message requires map.sparkplug and a message on an NDATA or DDATA topic")
		}
		tr.births.addUnlogged(topic, given.Birth)
	}
	return sink.Message{Message: msg, Time: time.Now().Truncate(time.Millisecond)}, nil
}

// awaitSample returns the next published message that the mapping does not filter out. If only filtered
// messages arrive within wait, it returns the last of them.
func (m *Manager) awaitSample(parent context.Context, filters []string, wait time.Duration, tr *transformer) (last sink.Message, err error) {
	var readers sync.WaitGroup
	defer readers.Wait()
	ctx, cancel := context.WithTimeout(parent, wait)
	defer cancel()
	published := make(chan broker.Step)
	for _, filter := range filters {
		trace := m.Broker.Trace(broker.TraceOptions{Filter: filter, Payload: connector.MaxSample})
		readers.Go(func() { forwardTrace(ctx, trace, published) })
	}
	for {
		select {
		case p := <-published:
			if p.Size > len(p.Payload) {
				return last, fault.Errorf(fault.Conflict, "the message on %.80q is %d bytes long, but a dry run accepts at most %d MiB", p.Topic, p.Size, connector.MaxSample>>20)
			}
			last = sink.Message{Time: time.Now().Truncate(time.Millisecond), Message: session.Message{
				Topic: p.Topic, Payload: p.Payload, Properties: p.Properties, QoS: p.QoS, Retain: p.Retain, Publisher: p.Publisher,
			}}
			if out, _, err := tr.transform(&last); err != nil || !out.Filtered {
				return last, err
			}
		case <-m.ctx.Done():
			return last, broker.ErrUnavailable
		case <-ctx.Done():
			if last.Topic == "" {
				err = fault.SampleNotPublished.New(wait)
			}
			return last, cmp.Or(parent.Err(), err)
		}
	}
}

// forwardTrace sends the events of trace to the channel until ctx ends, and then closes the trace.
func forwardTrace(ctx context.Context, trace *broker.Trace, to chan<- broker.Step) {
	defer trace.Close()
	for ctx.Err() == nil {
		steps, _ := trace.Read(ctx) // Dropped events do not matter, since any message will do.
		for _, step := range steps {
			select {
			case to <- step:
			case <-ctx.Done():
				return
			}
		}
	}
}

func toAPISample(m *sink.Message) *connector.Sample {
	sample := &connector.Sample{Topic: m.Topic, Payload: m.Payload, Client: m.Publisher, ContentType: codec.ContentType(m.Properties)}
	for key, value := range codec.UserProperties(m.Properties) {
		sample.Properties = append(sample.Properties, [2]string{string(key), string(value)})
	}
	return sample
}
