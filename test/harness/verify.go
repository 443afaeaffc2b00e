//go:build linux

package harness

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/mqcluster/mqcluster/test/support/setup"
)

// Verification is the part of verify -o json that the tests read.
type Verification struct {
	Index uint64 `json:"index"`
	Nodes []struct {
		Node    string   `json:"node"`
		Records uint64   `json:"records"`
		Bytes   uint64   `json:"bytes"`
		Seconds float64  `json:"seconds"`
		Same    bool     `json:"same"`
		Faults  []string `json:"faults"`
		Error   string   `json:"error"`
	} `json:"nodes"`
	Differences []struct {
		Kind  string            `json:"kind"`
		Name  string            `json:"name"`
		Nodes []string          `json:"nodes"`
		Sums  map[string]string `json:"sums"`
	} `json:"differences"`
	More bool `json:"more"`
}

// Verify runs mqcluster verify, which takes as long as the state is large, and
// returns what it printed and whether it was content.
func (n *Node) Verify() (v Verification, agrees bool) {
	n.T.Helper()
	ctx, cancel := context.WithTimeout(n.T.Context(), 15*time.Minute)
	defer cancel()
	var out, complaint bytes.Buffer
	err := Execute(ctx, n.T, "", nil, "", &out, &complaint, []string{"verify", "-o", "json", "--data-dir", n.Dir})
	if jsonErr := json.Unmarshal(out.Bytes(), &v); jsonErr != nil {
		n.T.Fatalf("verify: %v %v: %s %s", err, jsonErr, &out, &complaint)
	}
	return v, err == nil
}

// FlipByte changes one byte of one record of a node that does not run, behind its back
// but as its own program would write it: the disk's checksums are right.
func (n *Node) FlipByte(t *testing.T, prefix string) (key []byte) {
	t.Helper()
	current := FileContent(t, n.Path("state", "CURRENT"))
	db, err := pebble.Open(n.Path("state", string(current)), &pebble.Options{DisableWAL: true, Logger: QuietPebble{}})
	setup.Must(t, err)
	it, err := db.NewIter(&pebble.IterOptions{LowerBound: []byte(prefix)})
	setup.Must(t, err)
	if !it.First() || !bytes.HasPrefix(it.Key(), []byte(prefix)) {
		t.Fatalf("node %s has no record %q...", n.ID, prefix)
	}
	key, value := slices.Clone(it.Key()), slices.Clone(it.Value())
	value[len(value)-1] ^= 1
	setup.Must(t, errors.Join(it.Close(), db.Set(key, value, pebble.NoSync), db.Flush(), db.Close()))
	return key
}

// QuietPebble is a logger for a look at a store; Pebble's Fatalf must not return.
type QuietPebble struct{}

func (QuietPebble) Infof(string, ...any)      {}
func (QuietPebble) Errorf(string, ...any)     {}
func (QuietPebble) Fatalf(f string, a ...any) { panic(fmt.Sprintf(f, a...)) }
