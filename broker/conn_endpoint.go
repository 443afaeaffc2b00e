package broker

import (
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// brokenPathReasons are the ways in which a connection can end after the path to its client has broken.
var brokenPathReasons = []fsm.DisconnectReason{
	fsm.ReasonClosed, fsm.ReasonReset, fsm.ReasonNetworkError, fsm.ReasonKeepAlive, fsm.ReasonStalled, fsm.ReasonTakenOver,
}

// maxBufferedTime is how long after a path has broken the packets that were already on their way may still be read.
const maxBufferedTime = 10 * time.Second

// addEndpointGrace delays the will and the session expiry as a drain does, if the floating address has moved or failed
// since the connection last worked. It may block for a call to another node.
func (c *client) addEndpointGrace(rel *logpb.Release) {
	b := c.b
	if b.deps.EndpointInterrupted == nil || !rel.Will || rel.Grace > 0 || !slices.Contains(brokenPathReasons, fsm.DisconnectReason(rel.Reason)) {
		return
	}
	worked := b.start.Add(max(c.openedAt, time.Duration(c.flow.lastRead.Load())-maxBufferedTime))
	if b.deps.EndpointInterrupted(b.ctx, worked) {
		// The device may have returned under another client ID long before this connection timed out.
		rel.Grace, rel.Applied = b.Config().DrainGrace, c.lastReadIndex.Load()
		rel.Detail = c.denied.addTotalTo("the floating address moved or was interrupted")
	}
}
