package broker

import (
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// A client that was busy and falls silent gives its large buffer back, and loses
// nothing: not the half of a packet that it has sent, nor its connection.
func TestSilentClientHoldsNoLargeBuffer(t *testing.T) {
	onVirtualTime(t, testSilentClientHoldsNoLargeBuffer)
}
func testSilentClientHoldsNoLargeBuffer(t *testing.T) {
	for _, part := range []int{0, 5} {
		n := newCluster(t, 1, Config{}).nodes[0]
		p := connect(t, n, 5, "p").subscribe(sub("a", 0))
		frame := p.frame("a", "0123456789", codec.PublishOptions{})
		var all []byte
		for range 4 * maxOwnBufSize / len(frame) {
			all = append(all, frame...)
		}
		cl := n.broker.findClient("p")
		for sent := 0; !cl.in.hasPooled.Load(); sent++ {
			if sent == 1000 {
				t.Fatal("the client never got a large buffer")
			}
			p.write(all)
			for range len(all) / len(frame) {
				p.wantMessages("a", "0123456789")
			}
		}
		p.write(frame[:part])
		until(t, func() bool { return !cl.in.hasPooled.Load() }, "the buffer is not given back")
		p.write(frame[part:])
		p.wantMessages("a", "0123456789")
	}
}

// A reader that runs late is nudged twice, and may have answered the first nudge when the second
// one's deadline is set.
func TestLateNudgeEndsNoConnection(t *testing.T) { onVirtualTime(t, testLateNudgeEndsNoConnection) }
func testLateNudgeEndsNoConnection(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	p := connect(t, n, 5, "p").subscribe(sub("a", 0))
	for range 3 {
		require.NoError(t, n.broker.findClient("p").sock.conn.SetReadDeadline(time.Unix(1, 0)))
		p.write(p.frame("a", "still here", codec.PublishOptions{}))
		p.wantMessages("a", "still here")
	}
}
