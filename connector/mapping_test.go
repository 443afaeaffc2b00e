package connector

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/connector/mapping"
	"github.com/mqcluster/mqcluster/connector/sink"
	"github.com/mqcluster/mqcluster/mqtt/session"
	sp "github.com/mqcluster/mqcluster/test/support/sparkplugtest"
)

// rowTarget answers each Write with the next of its answers, and then with nil.
type rowTarget struct {
	answers []error
	rows    []string // of the last Write
}

func (*rowTarget) MaxBatch() int { return 100 }
func (*rowTarget) Close()        {}

func (r *rowTarget) Write(_ context.Context, batch []sink.Message) (err error) {
	r.rows = nil
	for i := range batch {
		for _, row := range batch[i].Rows {
			r.rows = append(r.rows, string(row.AppendJSON(nil)))
		}
	}
	if len(r.answers) > 0 {
		err, r.answers = r.answers[0], r.answers[1:]
	}
	return err
}

func newMapped(t *testing.T, config *mapping.Config, target sink.Target) *mappingTarget {
	t.Helper()
	mapper, err := mapping.Compile(config)
	if err != nil {
		t.Fatal(err)
	}
	return &mappingTarget{Target: target, transformer: &transformer{mapper: mapper}, status: &runStatus{log: slog.New(slog.DiscardHandler)}}
}

func placed(at session.Pos, topic string, payload []byte) sink.Message {
	return sink.Message{At: at, Message: session.Message{Topic: topic, Payload: payload}}
}

func TestMappedMergesOutcomesAndCountsOnce(t *testing.T) {
	away, full := errors.New("away"), &sink.RejectedError{Reason: errors.New("full")}
	target := &rowTarget{answers: []error{away, full, sink.Outcomes{away, away}, sink.Outcomes{full, nil}}}
	m := newMapped(t, &mapping.Config{When: `topic != "skip"`, Fields: mapping.Fields{{Name: "t", From: "payload.t", Type: mapping.Float, Required: new(false)}}}, target)
	batch := []sink.Message{placed(1, "skip", nil), placed(2, "a", []byte(`{"t":1}`)), placed(3, "a", []byte(`{`)), placed(4, "b", []byte(`{"t":"x"}`))}
	for _, want := range []error{away, full} {
		if err := m.Write(t.Context(), batch); !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
	}
	_ = m.Write(t.Context(), batch)
	each, _ := errors.AsType[sink.Outcomes](m.Write(t.Context(), batch))
	if got, want := fmt.Sprint([]error(each)), fmt.Sprintf(`[%v full payload: "{": not JSON <nil>]`, sink.ErrFiltered); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	var counts []string
	for _, u := range m.status.run.Unreadable {
		counts = append(counts, fmt.Sprint(u.Field, " ", u.Count, " ", u.Example, " ", u.Topic))
	}
	if want := []string{`payload 1 "{" a`, `t 1 "x" b`}; !slices.Equal(counts, want) {
		t.Errorf("got %q, want %q", counts, want)
	}
}

// No run of messages that the mapping rejects, however long, is held against the target.
func TestMappingErrorsAreFinal(t *testing.T) {
	m := newMapped(t, &mapping.Config{When: "number(payload.kw) > 80", Fields: mapping.Fields{{Name: "t", From: "payload.t", Type: mapping.Float}}}, new(rowTarget))
	batch := []sink.Message{placed(1, "a", []byte(`{"m3":1}`)), placed(2, "a", []byte(`text`)), placed(3, "a", []byte(`{"kw":91,"t":"21.5 C"}`))}
	each, _ := errors.AsType[sink.Outcomes](m.Write(t.Context(), batch))
	for i := range batch {
		if rejected, is := errors.AsType[*sink.RejectedError](each[i]); !is || !rejected.Final {
			t.Errorf("%s: got %#v", batch[i].Payload, each[i])
		}
	}
}

func TestValueThatTheTargetCannotStoreIsCounted(t *testing.T) {
	tooLarge := &sink.RejectedError{Reason: &mapping.Unreadable{Field: "n", Example: `"70000"`, Reason: errors.New("out of range")}, Final: true}
	m := newMapped(t, &mapping.Config{Fields: mapping.Fields{{Name: "n", From: "payload"}}}, &rowTarget{answers: []error{tooLarge}})
	each, _ := errors.AsType[sink.Outcomes](m.Write(t.Context(), []sink.Message{placed(1, "a", []byte("70000"))}))
	if counted := m.status.run.Unreadable; len(each) != 1 || !errors.Is(each[0], tooLarge) || len(counted) != 1 || counted[0].Field != "n" {
		t.Errorf("got %v, and counted %+v", []error(each), counted)
	}
}

func TestMappedBoundsTheRowsOfABatch(t *testing.T) {
	m := newMapped(t, &mapping.Config{Each: "payload.v", Fields: mapping.Fields{{Name: "s", From: "payload.s"}}}, new(rowTarget))
	large := placed(1, "a", []byte(`{"v":[`+strings.Repeat("0,", 2000)+`0],"s":"`+strings.Repeat("s", 10_000)+`"}`))
	b, err := m.mapBatch(slices.Repeat([]sink.Message{large}, 3))
	if err != nil || b.outcomes[0] != nil || !errors.Is(b.outcomes[2], sink.ErrNotTried) {
		t.Errorf("got %v, %v", []error(b.outcomes), err)
	}
}

// loggedBirths has births to one topic, by position.
type loggedBirths map[session.Pos][]byte

func (loggedBirths) AppliedIndex() uint64 { return 1 }

func (l loggedBirths) Birth(_, _ string, before session.Pos, found func(session.Pos, []byte)) error {
	var last session.Pos
	for at := range l {
		if at < before {
			last = max(last, at)
		}
	}
	if last != 0 {
		found(last, l[last])
	}
	return nil
}

func TestDataIsReadWithTheBirthBeforeIt(t *testing.T) {
	birth := func(name string) []byte { return sp.Metric(sp.Name(name), sp.Alias(1)) }
	target, later := new(rowTarget), session.At(3, 0)
	m := newMapped(t, &mapping.Config{Sparkplug: true, Fields: mapping.Fields{{Name: "m", From: "item.name"}}}, target)
	m.transformer.births = &birthCache{store: loggedBirths{10: birth("a"), 20: birth("b"), 30: []byte("\xff"), later: birth("d")}}
	wants := func(at session.Pos, want string) {
		t.Helper()
		target.rows = nil
		err := m.Write(t.Context(), []sink.Message{placed(at, "spBv1.0/g/NDATA/n", sp.Metric(sp.Alias(1)))})
		if got := fmt.Sprint(target.rows, err); !strings.Contains(got, want) {
			t.Errorf("at %d: got %s, want %s", at, got, want)
		}
	}
	wants(5, "has no birth")
	wants(21, `"b"`)
	wants(11, `"a"`) // redelivered
	wants(21, `"b"`)
	wants(31, "has no birth")
	if err := m.Write(t.Context(), []sink.Message{placed(0, "spBv1.0/g/NBIRTH/n", birth("c"))}); err != nil {
		t.Fatal(err)
	}
	wants(0, `"c"`)
	wants(21, `"b"`)
	wants(later-1, `"c"`)
	wants(later+1, `"d"`)
}
