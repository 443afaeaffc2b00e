package trends

import (
	"encoding/binary"
	"hash/crc32"
	"math"
	"time"

	"github.com/mqcluster/mqcluster/api"
)

// Bucket is the cluster's load in one interval. Nodes exchange it as JSON.
type Bucket struct {
	Start int64 `json:"start"` // Unix seconds
	// Millis is how many milliseconds of the interval were observed. The counts cover only that time.
	Millis int64 `json:"ms"`
	Counts
	Gauges
}

// Counts are the numbers of messages, bytes and connection attempts, summed over all nodes.
type Counts struct {
	In       int64 `json:"in,omitempty"`
	Out      int64 `json:"out,omitempty"`
	BytesIn  int64 `json:"bytes_in,omitempty"`
	BytesOut int64 `json:"bytes_out,omitempty"`
	Dropped  int64 `json:"dropped,omitempty"`
	Connects int64 `json:"connects,omitempty"`
	Refused  int64 `json:"refused,omitempty"`
}

// Gauges are sizes of the replicated state. A bucket keeps the minimum of Clients and the maximum of the others.
type Gauges struct {
	Clients int64 `json:"clients,omitempty"`
	Offline int64 `json:"offline,omitempty"`
	Queued  int64 `json:"queued,omitempty"`
}

// add adds other, multiplied by sign.
func (c *Counts) add(other Counts, sign int64) {
	c.In += sign * other.In
	c.Out += sign * other.Out
	c.BytesIn += sign * other.BytesIn
	c.BytesOut += sign * other.BytesOut
	c.Dropped += sign * other.Dropped
	c.Connects += sign * other.Connects
	c.Refused += sign * other.Refused
}

func (b *Bucket) merge(other Bucket) {
	if b.Millis == 0 {
		b.Gauges = other.Gauges
	}
	b.Millis += other.Millis
	b.add(other.Counts, 1)
	b.Gauges = Gauges{Clients: min(b.Clients, other.Clients), Offline: max(b.Offline, other.Offline), Queued: max(b.Queued, other.Queued)}
}

func (b *Bucket) trendPoint() api.TrendPoint {
	// Four decimals keep the response short, and one event in half an hour is still above zero.
	rate := func(n int64) float64 { return math.Round(float64(max(n, 0))*1e7/float64(b.Millis)) / 1e4 }
	return api.TrendPoint{
		At: time.Unix(b.Start, 0).UTC(), In: rate(b.In), Out: rate(b.Out), BytesIn: rate(b.BytesIn), BytesOut: rate(b.BytesOut),
		Dropped: rate(b.Dropped), Connects: rate(b.Connects), Refused: rate(b.Refused), Clients: b.Clients, Offline: b.Offline, Queued: b.Queued,
	}
}

// recordSize is the size of a bucket in the file: its fields in order, then a CRC-32.
const recordSize = 12*8 + crc32.Size

func encode(b Bucket) []byte {
	record, _ := binary.Append(make([]byte, 0, recordSize), binary.LittleEndian, b) // integers cannot fail
	return binary.LittleEndian.AppendUint32(record, crc32.ChecksumIEEE(record))
}

// decode returns an empty bucket for a record that is damaged or was never written.
func decode(record []byte) (b Bucket) {
	n, err := binary.Decode(record, binary.LittleEndian, &b)
	if err != nil || binary.LittleEndian.Uint32(record[n:]) != crc32.ChecksumIEEE(record[:n]) {
		return Bucket{}
	}
	return b
}

// Interval is how often a node reads the counters of all members.
const Interval = 5 * time.Second

// maxReadingGap is the longest time between two readings that are compared. After a longer gap, the
// difference would appear as a spike in a single interval.
const maxReadingGap = time.Minute

// uptimeTolerance allows for uptimes in whole seconds, and for the time that a member takes to respond.
const uptimeTolerance = 2 * time.Second

// Reading has a member's counts since its process started.
type Reading struct {
	Counts
	Uptime time.Duration
}

// Meter turns the counters of the members into the cluster's load. Its zero value is ready to use.
type Meter struct {
	at   time.Time
	last map[string]timedReading
}

type timedReading struct {
	Reading
	at time.Time
}

// Measure takes the readings of the members that responded, and returns what happened since the
// previous call. The events of a member that misses a call are counted when it responds again. Millis is 0
// if there is no recent call to compare with, or if the result is postponed to the next call.
func (m *Meter) Measure(now time.Time, readings map[string]Reading) (b Bucket) {
	if m.last == nil {
		m.last = map[string]timedReading{}
	}
	for node, before := range m.last {
		if now.Sub(before.at) > maxReadingGap {
			delete(m.last, node)
		}
		// One late response would appear as a dip and then a spike, so the first one is waited for.
		if _, responded := readings[node]; !responded && now.Sub(before.at) < Interval*3/2 {
			return b
		}
	}
	if elapsed := now.Sub(m.at); elapsed > 0 && elapsed <= maxReadingGap {
		b.Start, b.Millis = now.Add(-elapsed/2).Unix(), elapsed.Milliseconds()
	}
	for node, r := range readings {
		before, known := m.last[node]
		switch {
		case !known:
		case r.Uptime < before.Uptime || r.Uptime+uptimeTolerance < now.Sub(before.at): // it has restarted
			b.add(r.Counts, 1)
		default:
			b.add(r.Counts, 1)
			b.add(before.Counts, -1)
		}
		m.last[node] = timedReading{r, now}
	}
	m.at = now
	return b
}
