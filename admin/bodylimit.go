package admin

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json/jsontext"
	"fmt"
	"io"
	"strings"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/api/connector"
	"github.com/mqcluster/mqcluster/internal/backoff"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// A request needs much more memory than its body has bytes: the body is copied while it is decoded, and
// each element becomes a rule, a user or a Raft log command. These factors are measured upper estimates.
const (
	memoryPerByte    = 8
	memoryPerElement = 1024
	// Requests below minReservedMemory never wait for a large one.
	minReservedMemory = 256 << 10
	// A request that needs minCheckedMemory or more is refused on a node that is too full for it.
	minCheckedMemory = 32 << 20
	// reserveTimeout is how long a request waits for others to finish.
	reserveTimeout = 10 * time.Second
)

// requestMemory keeps the requests in progress within a share of limits.memory, so that they do
// not make the node refuse MQTT clients. It covers the Unix socket too.
type requestMemory struct {
	size int64 // in bytes
	free *semaphore.Weighted
	fits func(bytes int64) bool // Deps.MemoryFits
}

// newRequestMemory sets the budget to half of the memory limit beyond the node's own needs; 0 means no limit.
func newRequestMemory(limit uint64) *requestMemory {
	const ownNeeds, least, most = 128 << 20, 64 << 20, 64 << 30
	size := max((int64(min(cmp.Or(limit, most), most))-ownNeeds)/2, least)
	return &requestMemory{size: size, free: semaphore.NewWeighted(size)}
}

func (m *requestMemory) maxBytes() int64 { return m.size / memoryPerByte }

func (m *requestMemory) maxElements() int { return int(m.size / memoryPerElement) }

// reservation is the part of requestMemory that one request holds.
type reservation struct {
	*requestMemory
	held int64
}

// reserve enlarges the reservation, if necessary, for a body of the given bytes and elements. It fails
// immediately if the request could never fit, and waits while other requests hold the memory.
func (r *reservation) reserve(ctx context.Context, bytes, elements int) error {
	if elements > r.maxElements() {
		return fault.Errorf(fault.Invalid, "the request has about %d elements, and this node's memory allows %d: split the request, or raise limits.memory", elements, r.maxElements())
	}
	need := min(max(int64(bytes)*memoryPerByte, int64(elements)*memoryPerElement), r.size)
	if need < minReservedMemory || need <= r.held {
		return nil
	}
	r.release() // or two requests could each wait for what the other holds
	ctx, cancel := context.WithTimeout(ctx, reserveTimeout)
	defer cancel()
	if r.free.Acquire(ctx, need) != nil {
		return fault.Errorf(fault.Unavailable, "other large requests are using this node's memory: try again, or use another node")
	}
	r.held = need
	if need >= minCheckedMemory && r.fits != nil && !r.fits(need) {
		return fault.Errorf(fault.Unavailable, "this node has too little free memory for a request of this size: split the request, or raise limits.memory")
	}
	return nil
}

func (r *reservation) release() {
	r.free.Release(r.held)
	r.held = 0
}

// errBodyTooLarge names the limit of a route, or the lower one that the node's memory sets.
func errBodyTooLarge(limit, ofRoute int64) error {
	remedy := "send less data per request"
	if limit < ofRoute {
		remedy += ", or raise limits.memory"
	}
	return bodyError(fmt.Sprintf("the request body exceeds the limit of %d bytes: %s", limit, remedy))
}

// countElements counts the values of a JSON text that can each cost an allocation: the elements
// of arrays, and the members of objects outside arrays, which may be maps. No request has a map
// inside an array. It builds no values, so it runs before unmarshalBody. It stops at a syntax
// error, beyond which that function does not get either.
func countElements(text []byte) (count int) {
	// The decoder reads a bytes.Buffer in place. To find duplicate names, it would have to keep them all.
	d := jsontext.NewDecoder(bytes.NewBuffer(text), jsontext.AllowDuplicateNames(true))
	for arrays := 0; ; {
		parent, before := d.StackIndex(d.StackDepth())
		token, err := d.ReadToken()
		if err != nil {
			return count
		}
		kind, isName := token.Kind(), parent == '{' && before%2 == 0
		if kind != ']' && kind != '}' && (parent == '[' || isName && arrays == 0) {
			count++
		}
		switch kind {
		case '[':
			arrays++
		case ']':
			arrays--
		}
	}
}

// fileElements estimates the elements of the file that a request carries, which the operation will parse.
func fileElements(q any) int {
	switch q := q.(type) {
	case *api.ApplyRequest:
		return len(q.Secrets) + yamlElements(q.Text)
	case *api.ConfigRequest:
		return yamlElements(string(q.Text))
	case *connector.Request:
		return yamlElements(q.Text)
	case *connector.TrialRequest:
		return yamlElements(q.Text)
	case *connector.Edit:
		return yamlElements(q.Text)
	case *api.SheetRequest:
		return csvElements(q.File)
	}
	return 0
}

// yamlElements counts the characters that can begin a YAML value. Two of them cost as much as
// one JSON element.
func yamlElements(text string) int {
	n := 0
	for _, indicator := range []string{"\n", "\r", "\u0085", "\u2028", "\u2029", "- ", "-\t", ":", "?", ",", "[", "{"} {
		n += strings.Count(text, indicator)
	}
	return (n - strings.Count(text, "\r\n")) / 2
}

// csvElements estimates the elements of a CSV file: one for each row, and one for every 16 cells.
func csvElements(file []byte) int {
	count := func(characters string) (n int) {
		for _, c := range characters {
			n += bytes.Count(file, []byte(string(c)))
		}
		return n
	}
	return max(count("\n"), count("\r")) + count(",;\t|，；")/16
}

// These limit request bodies on the network API, because decoding JSON occupies a core and the result stays
// in memory until the response is sent.
const (
	bodyByteRate     = 10 << 20 // per second and principal, beyond smallBodyBytes
	bodyBurst        = 32 << 20
	smallBodyBytes   = 64 << 10
	largeBodyBytes   = api.DefaultBodyLimit
	maxLargeBodies   = 4 // concurrent
	slotPollInterval = 20 * time.Millisecond
)

// throttledBody is a request body whose Read waits for the principal's byte rate, and for one of
// maxLargeBodies slots once it is large. Meanwhile, TCP backpressure holds the rest at the sender.
type throttledBody struct {
	io.ReadCloser
	ctx       context.Context //nolint:containedctx // that of the request, whose body it is
	s         *networkAPI
	principal string // Principal.Key
	n         int
	hasSlot   bool
}

func (b *throttledBody) Read(p []byte) (int, error) {
	if b.n > largeBodyBytes {
		if err := b.acquireSlot(); err != nil {
			return 0, err
		}
	}
	n, err := b.ReadCloser.Read(p)
	if b.n += n; b.n > smallBodyBytes && n > 0 {
		if late := b.s.bodyBytes.Wait(b.ctx, b.principal, n); late != nil {
			return n, late
		}
	}
	return n, err
}

// bodyKey is the context key for the *throttledBody of a request to the network API.
type bodyKey struct{}

// awaitLargeSlot waits until a request may build a large response. It holds one of the slots for large
// bodies until the client has read the response. Requests on the Unix socket do not wait.
func awaitLargeSlot(ctx context.Context) error {
	if b, ok := ctx.Value(bodyKey{}).(*throttledBody); ok {
		return b.acquireSlot()
	}
	return nil
}

// acquireSlot waits for one of the slots for large bodies, unless b already has one.
func (b *throttledBody) acquireSlot() error {
	if b.hasSlot {
		return nil
	}
	for b.s.largeBodies.TryAcquire(b.principal) != "" {
		if !backoff.Sleep(b.ctx, slotPollInterval) {
			return b.ctx.Err()
		}
	}
	b.hasSlot = true
	return nil
}

func (b *throttledBody) releaseSlot() {
	if b.hasSlot {
		b.s.largeBodies.Release(b.principal)
	}
}
