package consensus

import (
	"bytes"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// namedFuture is the future of the entry with these batches.
type namedFuture struct {
	raft.ApplyFuture
	batch string
}

func TestGroupCommitWaitsForActiveNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var proposals int
		var failure error
		c := newGroupCommit(newLingerPolicy(testPause).maxDelay, func(batches [][]byte) (raft.ApplyFuture, error) {
			proposals++
			return namedFuture{batch: string(bytes.Join(batches, nil))}, failure
		})
		// round has the nodes come 100 µs apart, and wants all to go at the same time.
		round := func(want time.Duration, nodes ...string) {
			began, before := time.Now(), proposals
			var all sync.WaitGroup
			for _, node := range nodes {
				all.Go(func() {
					f, err := c.join(node, []byte(node))
					if went := time.Since(began); went != want || !errors.Is(err, failure) {
						t.Errorf("of %v, %s went after %v with %v, want %v and %v", nodes, node, went, err, want, failure)
					}
					if err == nil && f != (namedFuture{batch: strings.Join(nodes, "")}) {
						t.Errorf("%s got the future %v", node, f)
					}
				})
				time.Sleep(100 * time.Microsecond) // of synctest
			}
			if all.Wait(); proposals != before+1 {
				t.Errorf("%v were proposed in %d parts", nodes, proposals-before)
			}
		}
		round(0, "a")
		round(100*time.Microsecond, "b", "a")
		round(testPause/4, "a")
		failure = ErrNotLeader
		round(100*time.Microsecond, "a", "b")
		time.Sleep(2 * activeNodeDelays * testPause) // of synctest: b is forgotten
		round(0, "a")
	})
}

// slowFuture resolves after a second. Like raft's own, it allows only one caller at a time.
type slowFuture struct {
	raft.ApplyFuture
	err error
}

func (f *slowFuture) Error() error {
	if f.err == nil {
		<-time.After(time.Second)
		f.err = raft.ErrLeadershipLost
	}
	return f.err
}

func TestSharedFutureAnswersEveryWaiter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, began := newSharedFuture(new(slowFuture)), time.Now()
		var all sync.WaitGroup
		for range 3 {
			all.Go(func() {
				if err := f.Error(); !errors.Is(err, raft.ErrLeadershipLost) || time.Since(began) != time.Second {
					t.Errorf("got %v after %v, want a lost leadership after 1s", err, time.Since(began))
				}
			})
		}
		all.Wait()
	})
}

func TestJoinedEntryHoldsEveryBatchInOrder(t *testing.T) {
	want := &logpb.Packs{}
	var bufs [][]byte
	for i, node := range []string{"b", "a", "c"} {
		item := publish(node, i)
		item.GetPublish().Payload = make([]byte, 1+i*10_000)
		want.Packs = append(want.Packs, &logpb.Pack{Node: node, Incarnation: 7, Number: 9, Items: []*logpb.Item{item}})
		bufs = append(bufs, sealed(t, node, 7, 9, item).bufferForRaft())
	}
	var got logpb.Entry
	noError(t, proto.Unmarshal(joinInEntry(bufs, 1_700_000_000_000), &got))
	entry := &logpb.Entry{Stamp: 1_700_000_000_000, Command: &logpb.Entry_Packs{Packs: want}}
	if !proto.Equal(entry, &got) {
		t.Error(cmp.Diff(entry, &got, protocmp.Transform()))
	}
}
