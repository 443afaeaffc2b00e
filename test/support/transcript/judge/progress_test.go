package judge

import (
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/transcript"
)

func TestProgress(t *testing.T) {
	const s = time.Second
	for name, tt := range map[string]struct{ due, sent, acked, want time.Duration }{
		"prompt":                        {12 * s, 12 * s, 13 * s, s},
		"acknowledged late":             {12 * s, 12 * s, 16 * s, 4 * s},
		"never acknowledged":            {12 * s, 12 * s, 0, 8 * s},
		"without a connection":          {12 * s, 17 * s, 17 * s, 5 * s},
		"late before progress was due":  {s, s, 11 * s, s},
		"late after the end of the run": {19 * s, 19 * s, 30 * s, s},
	} {
		events := []transcript.Event{
			{At: 10 * s, Kind: transcript.ProgressDue, Due: 2 * s}, {At: 20 * s, Kind: transcript.ProgressOver},
			{At: tt.sent, Kind: transcript.PublishSent, Transcript: "p", Message: "m", Topic: "t", QoS: 1, Due: tt.due},
		}
		if tt.acked != 0 {
			events = append(events, transcript.Event{At: tt.acked, Kind: transcript.PublishAcked, Transcript: "p", Message: "m"})
		}
		if r := Check(events, Options{}); r.Stats.Wait != tt.want || r.OK() != (tt.want <= 2*s) {
			t.Errorf("%s: the wait is %v, want %v: %s", name, r.Stats.Wait, tt.want, r)
		}
	}
}

func TestProgressOfClientsThatShareAnID(t *testing.T) {
	const s = time.Second
	for name, tt := range map[string]struct {
		between transcript.Event
		want    time.Duration
	}{
		"another client takes the ID":   {transcript.Event{Kind: transcript.ConnectSent, Transcript: "q", Client: "x"}, s},
		"it is told of a takeover":      {transcript.Event{Kind: transcript.Lost, Transcript: "p", Client: "x", Reason: transcript.TakenOver}, s},
		"it loses its connection":       {transcript.Event{Kind: transcript.Lost, Transcript: "p", Client: "x"}, 6 * s},
		"another client has its own ID": {transcript.Event{Kind: transcript.ConnectSent, Transcript: "q", Client: "y"}, 6 * s},
	} {
		tt.between.At = 12 * s
		c := check{events: []transcript.Event{
			{At: 11 * s, Kind: transcript.ConnectSent, Transcript: "p", Client: "x"},
			{At: 11 * s, Kind: transcript.PublishSent, Transcript: "p", Client: "x", Message: "m", QoS: 1, Due: 11 * s},
			tt.between,
			{At: 16 * s, Kind: transcript.ConnectSent, Transcript: "p", Client: "x"},
			{At: 16 * s, Kind: transcript.PublishSent, Transcript: "p", Client: "x", Message: "m", QoS: 1, Due: 11 * s, Dup: true},
			{At: 17 * s, Kind: transcript.PublishAcked, Transcript: "p", Client: "x", Message: "m"},
		}}
		if wait, _ := c.longestWait(10*s, 20*s); wait != tt.want {
			t.Errorf("%s: the wait is %v, want %v", name, wait, tt.want)
		}
	}
}

// A client can send after its rival's CONNECT, be taken over, and then rest until progress is no longer due.
func TestProgressOfAClientThatRestsAfterATakeover(t *testing.T) {
	const s = time.Second
	for reason, want := range map[byte]time.Duration{transcript.TakenOver: 0, 0: 8 * s} {
		c := check{events: []transcript.Event{
			{At: 11 * s, Kind: transcript.ConnectSent, Transcript: "p", Client: "x"},
			{At: 12 * s, Kind: transcript.ConnectSent, Transcript: "q", Client: "x"},
			{At: 12 * s, Kind: transcript.PublishSent, Transcript: "p", Client: "x", Message: "m", QoS: 1, Due: 12 * s},
			{At: 13 * s, Kind: transcript.Lost, Transcript: "p", Client: "x", Reason: reason},
		}}
		if wait, _ := c.longestWait(10*s, 20*s); wait != want {
			t.Errorf("after a connection ended with %#x, the wait is %v, want %v", reason, wait, want)
		}
	}
}
