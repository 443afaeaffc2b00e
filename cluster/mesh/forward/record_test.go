package forward

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"
)

// logOf returns a route log with the ID 7 that keeps 500 changes, and has added the filters.
func logOf(t testing.TB, filters ...string) *routeLog {
	t.Helper()
	met, err := newMetrics(nil)
	if err != nil {
		t.Fatal(err)
	}
	l := newRouteLog(7, 500, met)
	for _, f := range filters {
		l.add(f)
	}
	return l
}

func numbered(prefix string, n int) (filters []string) {
	for i := range n {
		filters = append(filters, fmt.Sprintf("%s/device-%d/command", prefix, i))
	}
	return filters
}

func TestRecordHoldsWhatFits(t *testing.T) {
	churned := logOf(t, "stays")
	for _, f := range numbered("gone", 600) {
		churned.add(f)
		churned.remove(f)
	}
	many := numbered("many", 1200)
	for _, tt := range []struct {
		name      string
		log       *routeLog
		copies    []uint64
		want      routeUpdate
		truncated bool
	}{
		{"no peer", logOf(t, "a"), nil, routeUpdate{version: 1}, false},
		{"the oldest copy", logOf(t, "a", "b", "c"), []uint64{2, 1}, routeUpdate{version: 1, changes: []routeChange{{"b", true}, {"c", true}}}, false},
		{"discarded changes", churned, []uint64{0}, routeUpdate{version: 1201, isSnapshot: true, filters: []string{"stays"}}, false},
		{"more changes than filters", churned, []uint64{600}, routeUpdate{version: 1201, isSnapshot: true, filters: []string{"stays"}}, false},
		{"a filter that never fits", logOf(t, "a", strings.Repeat("x", maxRecordBytes)), []uint64{0}, routeUpdate{changes: []routeChange{{"a", true}}}, true},
		{"one copy is beyond help", logOf(t, many...), []uint64{0, 1199}, routeUpdate{version: 1199, changes: []routeChange{{many[1199], true}}}, true},
	} {
		confirmations := []confirmation{{node: "b", incarnation: 1, logID: 2, has: 3, serves: 4, request: requestProbe}}
		b, truncated := tt.log.encodeRecord(confirmations, tt.copies)
		tt.want.logID, tt.want.hash = 7, hashFilters(tt.want.filters)
		want := &routeRecord{version: tt.log.version(), update: tt.want, confirmations: confirmations}
		if got, err := decodeRecord(b); err != nil || truncated != tt.truncated || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %+v, %v, truncated: %v; want %+v", tt.name, got, err, truncated, want)
		}
	}
}

func TestRecordOfTheLargestClusterFits(t *testing.T) {
	var confirmations []confirmation
	for i := range maxPeers {
		confirmations = append(confirmations, confirmation{
			node: fmt.Sprintf("%063d", i), incarnation: math.MaxUint64, logID: math.MaxUint64, has: math.MaxUint64, serves: math.MaxUint64,
		})
	}
	b, truncated := logOf(t, numbered("many", 900)...).encodeRecord(confirmations, []uint64{0})
	if r, err := decodeRecord(b); err != nil || !truncated || len(r.update.changes) == 0 {
		t.Errorf("a record of %d bytes: %v; truncated: %v", len(b), err, truncated)
	}
}

func TestMalformedRecordIsRefused(t *testing.T) {
	good, _ := logOf(t, "a").encodeRecord([]confirmation{{node: "b"}}, []uint64{0})
	head := func(logID, version uint64) []byte {
		return appendUvarints(binary.BigEndian.AppendUint64([]byte{recordFormat}, logID), version, 0, 0)
	}
	delta := func(head []byte, from uint64, filter string) []byte {
		return appendChange(binary.BigEndian.AppendUint64(append(head, byte(kindDelta)), from), routeChange{filter, true})
	}
	if _, err := decodeRecord(delta(head(7, 1), 0, "a")); err != nil {
		t.Fatal(err)
	}
	for name, b := range map[string][]byte{
		"empty":                      nil,
		"another format":             slices.Concat([]byte{recordFormat + 1}, good[1:]),
		"cut in a confirmation":      good[:16],
		"cut in a filter":            good[:len(good)-1],
		"an unknown request":         bytes.Replace(good, []byte{byte(requestNone), byte(kindDelta)}, []byte{9, byte(kindDelta)}, 1),
		"an unknown kind":            append(head(7, 1), byte(kindHello)),
		"no log":                     delta(head(0, 1), 0, "a"),
		"changes beyond the version": delta(head(7, 1), 1, "a"),
		"a start beyond the version": delta(head(7, 1), math.MaxUint64, "a"),
		"an invalid filter":          delta(head(7, 1), 0, "a/#/b"),
		"a shared subscription":      delta(head(7, 1), 0, "$share/g/a"),
		"too large":                  delta(head(7, 1), 0, strings.Repeat("x", maxRecordBytes)),
	} {
		if _, err := decodeRecord(b); !errors.Is(err, errMalformedRecord) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// FuzzRecord gives a forwarder two records of a peer that gossips anything at all.
func FuzzRecord(f *testing.F) {
	l := logOf(f, "a/+", "b")
	first, _ := l.encodeRecord([]confirmation{{node: "a", incarnation: 1, request: requestProbe}}, []uint64{0})
	l.remove("b")
	l.base, l.changes = 3, nil
	second, _ := l.encodeRecord(nil, []uint64{0})
	f.Add(first, second)
	f.Fuzz(func(t *testing.T, first, second []byte) {
		w := newWires()
		defer w.shut(t)
		e := w.node(t, Config{Node: "a", MaxRoutes: 100}, nil)
		e.SetPeers([]string{"b"})
		e.StartGossip(func(record []byte, _ bool) bool {
			if _, err := decodeRecord(record); err != nil {
				t.Errorf("the response %x: %v", record, err)
			}
			return true
		})
		for _, record := range [][]byte{first, second} {
			if err := e.ReceiveRecord("b", record); err != nil && !errors.Is(err, errMalformedRecord) {
				t.Error(err)
			}
			e.CheckLinks(func(string, int) {})
		}
		if n := len(e.AllRoutes()); n > 100 {
			t.Errorf("%d routes", n)
		}
	})
}
