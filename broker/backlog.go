package broker

// smallBacklog is what every client may have waiting, however much waits for others.
const smallBacklog = 64 << 10

// maxControl is how many bytes of answers may wait for a client. One that goes on asking and
// does not read them is not read either.
const maxControl = 64 << 10

// mayQueue reports whether so many bytes may wait for the client in memory. All clients share
// Config.MaxBacklog: the less of it is left, the less each may have, so that those with the
// most are the first to get no more. Who has much of a short memory gets none of it. The
// caller holds mu.
func (c *client) mayQueue(bytes int) bool {
	return bytes <= c.cfg.MaxQueuedBytes &&
		(bytes <= smallBacklog || bytes <= c.cfg.MaxBacklog-int(c.b.backlog.Load()) && !c.b.deps.NoMemoryFor(c.user))
}

// weigh counts what waits for the client, when that has changed much. The caller holds mu.
func (c *client) weigh() {
	o := &c.out
	now := o.zeroBytes + o.queueBytes
	if d := now - o.weighed; d >= smallBacklog || d <= -smallBacklog || d < 0 && now == 0 {
		c.b.backlog.Add(int64(d))
		o.weighed = now
	}
}
