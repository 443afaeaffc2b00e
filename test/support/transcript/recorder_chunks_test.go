package transcript

import (
	"reflect"
	"slices"
	"strconv"
	"testing"
)

func TestEventsKeepTheirOrderAcrossChunks(t *testing.T) {
	const count = 2*chunkSize + 1
	r, err := Open("")
	if err != nil {
		t.Fatal(err)
	}
	for i := range count {
		r.Mark(strconv.Itoa(i))
	}
	events := r.Events()
	if len(events) != count || !reflect.DeepEqual(events, slices.Collect(r.EachEvent)) {
		t.Fatalf("got %d events, want %d and the same from EachEvent", len(events), count)
	}
	for i, e := range events {
		if e.Note != strconv.Itoa(i) || i > 0 && e.At <= events[i-1].At {
			t.Fatalf("event %d is %v", i, e)
		}
	}
}
