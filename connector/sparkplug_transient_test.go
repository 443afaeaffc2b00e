package connector

import (
	"errors"
	"testing"

	"github.com/mqcluster/mqcluster/connector/mapping"
	"github.com/mqcluster/mqcluster/connector/sink"
	sp "github.com/mqcluster/mqcluster/test/support/sparkplugtest"
)

func TestTransientMetricsCountOnce(t *testing.T) {
	away := errors.New("away")
	target := &rowTarget{answers: []error{away, sink.Outcomes{away}}}
	m := newMapped(t, &mapping.Config{Sparkplug: true}, target)
	kept, transient := sp.Metric(sp.Name("a"), sp.Double(1)), sp.Metric(sp.Name("b"), sp.Double(1), sp.Transient())
	batch := []sink.Message{placed(1, "spBv1.0/g/NDATA/n", sp.Payload(1766822400000, kept, transient))}
	for range 2 {
		if err := m.Write(t.Context(), batch); err == nil || m.status.run.Transient != 0 {
			t.Fatalf("a failed write gives %v and counts %d", err, m.status.run.Transient)
		}
	}
	batch = append(batch, placed(2, "spBv1.0/g/NDATA/n", sp.Payload(1766822400000, transient, transient)))
	if err := m.Write(t.Context(), batch); len(target.rows) != 1 || m.status.run.Transient != 3 {
		t.Errorf("got the rows %q, %d transient metrics and %v", target.rows, m.status.run.Transient, err)
	}
}
