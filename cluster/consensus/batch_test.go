package consensus

import (
	"bufio"
	"bytes"
	"encoding/json"
	"net"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/testing/protocmp"
)

func sealed(t testing.TB, node string, incarnation, number uint64, items ...*logpb.Item) *batch {
	t.Helper()
	p := &batch{}
	for _, it := range items {
		proto.Size(it)
		noError(t, p.add(it, func(fsm.Result) {}))
	}
	p.seal(node, incarnation, number)
	return p
}

// The wire form that batch and wrapInEntry make by hand is that of the generated code.
func TestPackIsALogEntry(t *testing.T) {
	items := []*logpb.Item{publish("a", 1), publish("b", 2), {}}
	p := sealed(t, "node-1", 1<<63, 300, items...)
	body := p.body()
	wire := p.wireFrame()
	if got, want := len(body), int(wire[0])<<24|int(wire[1])<<16|int(wire[2])<<8|int(wire[3]); got != want {
		t.Errorf("length %d, prefix %d", got, want)
	}
	// Sent again to wherever, it is the same, and what raft has stays as it is.
	wire = bytes.Clone(wire)
	first := wrapInEntry(p.bufferForRaft(), 7)
	kept := bytes.Clone(first)
	if second := wrapInEntry(p.bufferForRaft(), 8); !bytes.Equal(p.wireFrame(), wire) || !bytes.Equal(first, kept) || len(second) != len(first) || &second[0] == &first[0] {
		t.Error("a pack that is sent again is another one, or the same memory")
	}
	node, incarnation, number, err := peekBatchHeader(body)
	if node != "node-1" || incarnation != 1<<63 || number != 300 || err != nil {
		t.Errorf("peek = %q %d %d %v", node, incarnation, number, err)
	}
	for _, stamp := range []int64{0, 1, 1_700_000_000_000, -1} {
		buf := append(make([]byte, entryHeadroom), body...)
		var got logpb.Entry
		noError(t, proto.Unmarshal(wrapInEntry(buf, stamp), &got))
		want := &logpb.Entry{Stamp: stamp, Command: &logpb.Entry_Pack{Pack: &logpb.Pack{
			Node: "node-1", Incarnation: 1 << 63, Number: 300, Items: items,
		}}}
		if d := cmp.Diff(want, &got, protocmp.Transform()); d != "" {
			t.Error(d)
		}
	}
}

// A large item is marshalled into the memory that is sent, and gives the same bytes as if it were copied.
func TestLargePackIsNotCopied(t *testing.T) {
	item := publish("a", 1)
	item.GetPublish().Payload = bytes.Repeat([]byte("large"), maxBatchBytes)
	for _, n := range []uint64{1, 1 << 63} {
		for _, node := range []string{"n", string(bytes.Repeat([]byte("n"), 200))} {
			p, want := newLargeBatch(node, fsm.ItemSize(item)+8), sealed(t, node, n, n, item)
			buf := p.items[:cap(p.items)]
			noError(t, p.add(item, nil))
			if spare := p.seal(node, n, n); spare != nil || !bytes.Equal(p.frame, want.frame) {
				t.Fatalf("pack %d of node %s differs from a copied one, or its memory is reused", n, node)
			}
			if clear(buf); len(bytes.Trim(p.frame, "\x00")) > 0 {
				t.Errorf("pack %d of node %s was copied", n, node)
			}
		}
	}
}

func TestPackLimits(t *testing.T) {
	p := &batch{}
	big := publish("a", 1)
	big.GetPublish().Payload = make([]byte, 2*maxBatchBytes)
	if n := proto.Size(big); !p.fits(n) {
		t.Error("a large item does not fit an empty pack")
	} else if err := p.add(big, nil); err != nil {
		t.Fatal(err)
	}
	if p.fits(1) || !p.isFull() {
		t.Error("a large item does not travel alone")
	}
	p = &batch{}
	for p.fits(100) {
		noError(t, p.add(publish("a", 1), nil))
	}
	if len(p.dones) != maxBatchCommands {
		t.Errorf("%d items", len(p.dones))
	}
}

func FuzzPeek(f *testing.F) {
	f.Add(sealed(f, "n1", 7, 1, publish("a", 1)).body())
	f.Add([]byte{0x0a, 0x01, 'a', 0x10, 0x01, 0x18, 0x01, 0x0a, 0x01, 'b'})
	f.Add([]byte{0x2a, 0x00})
	f.Fuzz(func(t *testing.T, b []byte) {
		node, incarnation, number, err := peekBatchHeader(b)
		if err != nil {
			return
		}
		// What peekBatchHeader returns is what apply reads, if apply can read it.
		var p logpb.Pack
		if proto.Unmarshal(b, &p) != nil {
			return
		}
		if p.Node != node || p.Incarnation != incarnation || p.Number != number {
			t.Errorf("peek: %q %d %d, apply: %q %d %d", node, incarnation, number, p.Node, p.Incarnation, p.Number)
		}
		if len(p.ProtoReflect().GetUnknown()) > 0 {
			t.Error("a pack with unknown fields passed")
		}
	})
}

func FuzzFrame(f *testing.F) {
	ok, err := json.Marshal(leaseRequest{Seq: 1, Node: "n", Nonce: "x"})
	noError(f, err)
	f.Add(append(appendLength(nil, len(ok)), ok...))
	f.Add([]byte{0xff, 0xff, 0xff, 0xff})
	f.Add([]byte{0, 0, 0, 0})
	f.Fuzz(func(t *testing.T, b []byte) {
		var r leaseRequest
		rd := bufio.NewReader(bytes.NewReader(b))
		if err := readJSONFrame(silent{}, rd, &r); err == nil && len(b) < 6 {
			t.Error("a request out of nothing")
		}
		if buf, err := readFrame(silent{}, bufio.NewReader(bytes.NewReader(b)), entryHeadroom, 1<<16); err == nil && len(buf) < entryHeadroom {
			t.Error("no room for the head")
		}
	})
}

// silent is a connection of which only the deadlines are used.
type silent struct{ net.Conn }

func (silent) SetReadDeadline(time.Time) error { return nil }
