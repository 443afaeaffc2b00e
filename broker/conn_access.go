package broker

import (
	"time"

	"github.com/mqcluster/mqcluster/auth"
)

// A denied message is acknowledged and dropped, or skipped in the session's queue. That must not happen to the messages
// of a client whose user is disabled or whose tenant is suspended, because it may come back for them. Such a client keeps
// its last permissions for the moment until its connection closes, in which nothing is read from it or sent to it.

// AccessEnded returns the Rights of a client whose login is no longer valid. The broker disconnects it.
func AccessEnded(why KickReason) Rights { return endedRights{new(auth.Rights), why} }

type endedRights struct {
	Rights
	why KickReason
}

// noteEndedAccess stops the connection if r is a result of AccessEnded, and gives r the permissions that the client had
// before, if any. It does not take mu, which the caller may hold.
func (c *client) noteEndedAccess(r, before *cachedPermissions) {
	ended, ok := r.Rights.(endedRights)
	if !ok {
		return
	}
	c.accessEnded.Store(new(ended.why))
	c.requestSweep()
	if before != nil {
		r.Rights, r.limits = before.Rights, before.limits
	}
}

// disconnectIfAccessEnded reports whether the client's login is no longer valid, and then starts to close its connection.
func (c *client) disconnectIfAccessEnded() bool {
	why := c.accessEnded.Load()
	if why != nil {
		c.disconnect(why.closeInfo())
	}
	return why != nil
}

func (why KickReason) closeInfo() closeInfo {
	return closeInfo{reason: why.Code, will: true, cause: why.Reason, detail: why.Detail}
}

// maxChangePause limits the pause between two checks of awaitChange. A healthy node needs only the first, shortest one.
const maxChangePause = 100 * time.Millisecond

// awaitChange blocks the reader until the node has applied the changes that it knows of, so that the next packet is judged by
// the new rules (P11). It returns false if the connection is closed first.
func (c *client) awaitChange() bool {
	c.flushBatch()
	defer c.markReaderBlocked()()
	for pause := time.Millisecond; c.b.deps.LacksChange(); pause = min(2*pause, maxChangePause) {
		if c.isClosing() {
			return false
		}
		time.Sleep(pause)
	}
	return true
}
