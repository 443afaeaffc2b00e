package broker

import (
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/mqtt/codec"
)

// MemoryByUser returns the bytes of memory that each user's connections hold on this node, in queued messages and
// partly received packets.
func (b *Broker) MemoryByUser() map[string]int64 {
	sum := map[string]int64{}
	for _, c := range b.connectedClients() {
		if n := c.memoryUsage(); n > 0 {
			sum[c.shareName()] += n
		}
	}
	return sum
}

// maxExemptBytes is how much memory a connection may hold and never be disconnected to free memory.
const maxExemptBytes = 128 << 10

// EvictForMemory frees memory by disconnecting clients of user, largest first, until it has freed the given number
// of bytes. It returns how many it disconnected.
func (b *Broker) EvictForMemory(user string, bytes int64) (ended int) {
	var all []clientMemory
	for _, c := range b.connectedClients() {
		if c.shareName() != user {
			continue
		}
		if n := c.memoryUsage(); n > maxExemptBytes {
			all = append(all, clientMemory{c, n})
		}
	}
	for _, o := range sortLargestFirst(all) {
		if bytes <= 0 {
			break
		}
		bytes -= o.bytes
		ended++
		o.c.recordRefusal(refusedMemory, "bytes", o.bytes)
		o.c.disconnect(closeInfo{
			reason: codec.ReasonQuotaExceeded, tooSlow: true, will: true, cause: fsm.ReasonLimit,
			text: "the server is low on memory, and this client is using a large share of it",
		})
	}
	return ended
}

// memoryUsage returns the bytes that the connection holds in queued messages and a partly received large
// packet.
func (c *client) memoryUsage() int64 {
	n := c.largeBufSize.Load()
	c.mu.Lock()
	defer c.mu.Unlock()
	return n + int64(c.out.apportionedBytes())
}
