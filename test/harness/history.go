//go:build linux

package harness

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// DeviceRecord is what device list and device show print.
type DeviceRecord struct {
	Client, State, User, Address string
	LastSeen                     time.Time `json:"last_seen"`
	Approximate                  bool      `json:"last_seen_approximate"`
	Last                         struct {
		At     time.Time
		Reason string
	} `json:"last_disconnect"`
	Events []struct{ Kind, Reason, Text string }
}

func (n *Node) DecodeCLI(into any, args ...string) {
	n.T.Helper()
	setup.Must(n.T, json.Unmarshal([]byte(n.CLI(append(args, "-o", "json")...)), into))
}

// AwaitDevices waits until device list shows exactly these client IDs, or users for --never-connected.
func (n *Node) AwaitDevices(want []string, flags ...string) {
	n.T.Helper()
	var got []string
	Await(n.T, 2*Patience, func() bool {
		var list []DeviceRecord
		n.DecodeCLI(&list, append([]string{"device", "list"}, flags...)...)
		got = nil
		for _, d := range list {
			if d.Client == "" {
				d.Client = d.User
			}
			got = append(got, d.Client)
		}
		return slices.Equal(got, want)
	}, func() string { return fmt.Sprintf("device list %q on %s shows %q, want %q", flags, n.ID, got, want) })
}

// BulkSize is the payload of the messages that fill a history in these tests.
const BulkSize = 16 << 10

// PublishBulk publishes incompressible messages to plant/bulk, each of which begins with its number.
func PublishBulk(p *Client, from, to int) {
	random := rand.NewChaCha8([32]byte{byte(from), byte(from >> 8), byte(from >> 16)})
	p.PubMany(from, to, func(i int) (topic, payload string) {
		b := make([]byte, BulkSize)
		_, _ = random.Read(b)
		copy(b, fmt.Sprintf("%d ", i))
		return "plant/bulk", string(b)
	})
}

// ReadBulk reads replayed messages up to the one numbered last. It returns the number of the first
// and how many are marked as following a gap. The marks must match the jumps in the numbers.
func ReadBulk(c *Client, after, last int) (first, gaps int) {
	c.T.Helper()
	for first = -1; after < last; {
		m := c.Messages(1, Patience)[0]
		text, _, _ := strings.Cut(string(m.Payload[:12]), " ")
		number, err := strconv.Atoi(text)
		gap := strings.Contains(m.Topic, "-gap/")
		if err != nil || number <= after || gap != (number > after+1) {
			c.T.Fatalf("message %q on %s follows number %d", text, m.Topic, after)
		}
		if gap {
			gaps++
		}
		if after = number; first < 0 {
			first = number
		}
	}
	return first, gaps
}

func ReplayBulk(n *Node, last int) (first, gaps int) {
	c := n.Connect(Clean("replay"))
	defer c.Close()
	c.Sub(rawmqtt.Sub("$history/earliest/+/plant/#", 1))
	return ReadBulk(c, -1, last)
}

func SegmentFiles(n *Node) []string {
	files, _ := filepath.Glob(n.Path("history", "*.sst")) // the pattern is valid
	return files
}

func AwaitSegments(t *testing.T, count int, nodes ...*Node) {
	t.Helper()
	for _, n := range nodes {
		Await(t, 4*Patience, func() bool {
			return len(SegmentFiles(n)) == count && int(n.Metric("mqcluster_history_segments")) == count
		},
			func() string {
				return fmt.Sprintf("node %s has %d segment files, want %d", n.ID, len(SegmentFiles(n)), count)
			})
	}
}
