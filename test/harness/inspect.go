//go:build linux

package harness

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/test/support/transcript"
)

// These methods query a node as an operator does, and add the results to the run for the judge.

// RecordHistory creates a history with receipts, and allows everybody to read it.
func (r *Run) RecordHistory(n *Node, name, maxBytes string, filters ...string) {
	r.T.Helper()
	n.AllowReplay()
	n.CLI(slices.Concat([]string{"history", "set", name, "--max-bytes", maxBytes, "--receipts"}, filters)...)
	for _, filter := range filters {
		r.Recorder.RecordHistory(filter)
	}
}

func (n *Node) AllowReplay() {
	n.T.Helper()
	n.CLI("acl", "set", "*", "allow both #", "allow subscribe $history/#")
}

func (r *Run) Decode(text string, into any) {
	r.T.Helper()
	if err := json.Unmarshal([]byte(text), into); err != nil {
		r.T.Fatalf("%v in %.500q", err, text)
	}
}

func (r *Run) offset(text string) transcript.Offset {
	r.T.Helper()
	at, ok := transcript.ParseOffset(text)
	if !ok {
		r.T.Fatalf("%q is not an offset", text)
	}
	return at
}

// InspectHistory reads all recorded messages.
func (r *Run) InspectHistory(n *Node) {
	r.T.Helper()
	asked := r.Inspect(n.ID)
	// With --since, a trim is reported as a gap.
	for line := range strings.Lines(n.CLI("history", "read", "#", "--since", "2000-01-01", "-o", "json")) {
		var m struct {
			Offset, Topic string
			Payload       []byte
			Gap           bool
			GapReason     string `json:"gap_reason"`
		}
		r.Decode(line, &m)
		// These reasons mean that only QoS 0 messages are missing, so every acknowledged one must be there.
		isLoss := m.Gap && m.GapReason != "not_committed" && m.GapReason != "storage_full"
		asked.Stored(r.offset(m.Offset), isLoss, m.Topic, m.Payload)
	}
	asked.StoredAll(false)
}

// ReceiptItem is part of an item of receipt -o json.
type ReceiptItem struct{ Offset, Topic, Answer, Reason string }

func (r *Run) Receipts(n *Node, client, filter, since string) []ReceiptItem {
	r.T.Helper()
	var page struct{ Items []ReceiptItem }
	r.Decode(n.CLI("receipt", client, "--topic", filter, "--since", since, "--limit", "1000000", "-o", "json"), &page)
	return page.Items
}

// InspectReceipts asks for a client's receipts of all messages since a time.
func (r *Run) InspectReceipts(n *Node, client, since string) {
	r.T.Helper()
	asked := r.Inspect(n.ID)
	for _, item := range r.Receipts(n, client, "#", since) {
		asked.Answered(client, r.offset(item.Offset), transcript.Answer(item.Answer), item.Reason)
	}
}

// InspectTimeline reads the whole timeline of a device.
func (r *Run) InspectTimeline(n *Node, client string) {
	r.T.Helper()
	asked := r.Inspect(n.ID)
	var shown struct{ Events []json.RawMessage }
	r.Decode(n.CLI("device", "show", client, "--limit", "1000000", "-o", "json"), &shown)
	var entries []transcript.TimelineEntry
	for _, text := range slices.Backward(shown.Events) {
		var e struct{ Kind string }
		r.Decode(string(text), &e)
		entries = append(entries, transcript.TimelineEntry{Text: strings.Join(strings.Fields(string(text)), " "), Connect: e.Kind == "connected"})
	}
	asked.Timeline(client, entries)
}

// AwaitTrim waits until a history has sealed segments, and has dropped older ones.
func (r *Run) AwaitTrim(n *Node, name string) {
	r.T.Helper()
	var h struct{ Messages, Recorded, Segments int }
	var text string
	Await(r.T, 2*Patience, func() bool {
		text = n.CLI("history", "show", name, "-o", "json")
		r.Decode(text, &h)
		return h.Segments > 0 && h.Messages < h.Recorded
	}, func() string { return "the history has not been sealed and trimmed: " + text })
}

// AwaitIntactHistory waits until all nodes agree and have every segment.
func (n *Node) AwaitIntactHistory() {
	n.T.Helper()
	var out string
	var err error
	Await(n.T, Patience, func() bool {
		out, err = n.TryCLI("", "verify", "--history")
		return err == nil
	}, func() string { return out + err.Error() })
}
