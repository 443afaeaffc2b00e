package auth

import (
	"bytes"
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/binary"
	"fmt"
	"strings"
	"sync"

	"github.com/hashicorp/golang-lru/v2/simplelru"
)

// Entry is an entry of the password cache (Memory). It recognises a verified password without revealing it:
// Sum is an HMAC-SHA256 under a key that the nodes share and keep in memory only. An Entry may be sent to
// other nodes, but must never be written to disk.
type Entry struct {
	KeyID uint32
	Credential
	Sum [sha256.Size]byte
}

// Credential identifies one stored password of one user. It is the key of the password cache.
type Credential struct {
	User    string
	Version uint64 // Password.ID, so that a changed password has no entry
}

// MemoryConfig configures the password cache.
type MemoryConfig struct {
	// Limit is the number of entries, one per password; the least recently used is
	// evicted first. 0 means 100,000, about 20 MB.
	Limit int
	// OnRemember, if set, is called with the entry for each password that this node verified itself, so that
	// it can be sent to the peers. It must not block.
	OnRemember func(Entry)
}

// Memory caches verified passwords, so that a reconnect costs a keyed hash and not
// 30 ms. Entries do not expire: a password stays right until the user's version
// changes. It is safe for concurrent use and caches nothing until it has a key.
type Memory struct {
	cfg MemoryConfig

	mu      sync.Mutex
	key     cacheKey
	entries simplelru.LRUCache[Credential, *Entry]
	slots   []*Entry // the same entries in an order that logins do not change, for Page
}

// cacheKey is the HMAC key of the password cache, with the ID by which entries refer to it.
type cacheKey struct {
	id  uint32
	key []byte
}

// NewMemory returns an empty password cache.
func NewMemory(cfg MemoryConfig) *Memory {
	cfg.Limit = cmp.Or(cfg.Limit, 100_000)
	entries, _ := simplelru.NewLRU[Credential, *Entry](max(cfg.Limit, 1), nil) // fails only for a size below 1
	return &Memory{cfg: cfg, entries: entries}
}

// SetKey sets the cache's HMAC key, at least 32 random bytes, and reports whether it changed. A change
// empties the cache.
func (m *Memory) SetKey(id uint32, key []byte) (changed bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if id == m.key.id && bytes.Equal(key, m.key.key) {
		return false
	}
	m.key, m.slots = cacheKey{id, bytes.Clone(key)}, nil
	m.entries.Purge()
	return true
}

// Remember caches a password that was verified against the given version (Password.ID) of the user's
// password, and calls OnRemember.
func (m *Memory) Remember(user string, version uint64, password []byte) {
	m.mu.Lock()
	// The name may be a slice of a CONNECT packet, which must not stay in memory.
	e := Entry{KeyID: m.key.id, Credential: Credential{strings.Clone(user), version}, Sum: m.key.sum(user, version, password)}
	stored := m.store(e)
	m.mu.Unlock()
	if stored && m.cfg.OnRemember != nil {
		m.cfg.OnRemember(e)
	}
}

// Known reports whether the cache confirms that password is correct for the user and password version.
func (m *Memory) Known(user string, version uint64, password []byte) bool {
	m.mu.Lock()
	key := m.key
	m.mu.Unlock()
	sum := key.sum(user, version, password)
	m.mu.Lock()
	defer m.mu.Unlock()
	r, ok := m.entries.Peek(Credential{user, version})
	if !ok || subtle.ConstantTimeCompare(sum[:], r.Sum[:]) != 1 {
		return false
	}
	m.entries.Get(r.Credential) // only the right password counts as a use
	return true
}

// Has reports whether the cache has an entry for c. It does not affect the eviction order.
func (m *Memory) Has(c Credential) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.entries.Contains(c)
}

// Fingerprint returns a keyed 64-bit hash of password and the context strings, which is the same on all
// nodes that have the same key. Like an Entry, it must not be written to disk.
func (m *Memory) Fingerprint(password []byte, context ...string) uint64 {
	m.mu.Lock()
	key := m.key
	m.mu.Unlock()
	sum := key.sum(fmt.Sprintf("%q", context), 0, password) // no stored password has version 0
	return binary.BigEndian.Uint64(sum[:])
}

// Learn caches an entry received from a peer, as the most recently used. It ignores an entry that was made
// with another key, or that contradicts the cached one.
func (m *Memory) Learn(e Entry) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if old, ok := m.entries.Peek(e.Credential); ValidUser(e.User) == nil && (!ok || *old == e) {
		m.store(e)
	}
}

// Touch returns the cache entry for c, if there is one, and makes it the most recently used.
func (m *Memory) Touch(c Credential) (Entry, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	r, ok := m.entries.Get(c)
	if !ok {
		return Entry{}, false
	}
	return *r, true
}

// Page returns up to n entries from offset on. Only DeleteFunc moves an entry to
// another offset.
func (m *Memory) Page(offset, n int) []Entry {
	m.mu.Lock()
	defer m.mu.Unlock()
	rest := m.slots[min(max(offset, 0), len(m.slots)):]
	page := make([]Entry, min(n, len(rest)))
	for i := range page {
		page[i] = *rest[i]
	}
	return page
}

// DeleteFunc removes the entries for which outdated is true. It locks per entry, so that logins continue.
func (m *Memory) DeleteFunc(outdated func(Entry) bool) {
	for i := m.Len() - 1; i >= 0; i-- {
		m.mu.Lock()
		if last := len(m.slots) - 1; i <= last && outdated(*m.slots[i]) {
			m.entries.Remove(m.slots[i].Credential)
			m.slots[i] = m.slots[last]
			m.slots[last], m.slots = nil, m.slots[:last]
		}
		m.mu.Unlock()
	}
}

// Len returns the number of entries.
func (m *Memory) Len() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.entries.Len()
}

// Limit returns the capacity of the cache, in entries.
func (m *Memory) Limit() int { return m.cfg.Limit }

// store caches e if it was made with the current key, and reports whether it did. The caller holds mu.
func (m *Memory) store(e Entry) bool {
	if len(m.key.key) == 0 || e.KeyID != m.key.id {
		return false
	}
	r, ok := m.entries.Peek(e.Credential)
	switch {
	case ok:
	case len(m.slots) < m.cfg.Limit:
		r = new(Entry)
		m.slots = append(m.slots, r)
	default:
		_, r, _ = m.entries.RemoveOldest() // the new entry takes its slot
	}
	*r = e
	m.entries.Add(e.Credential, r)
	return true
}

// sum returns the HMAC of user, version and password. A length prefix keeps the encoding unambiguous.
func (k cacheKey) sum(user string, version uint64, password []byte) (out [sha256.Size]byte) {
	h := hmac.New(sha256.New, k.key)
	var n [8]byte
	binary.BigEndian.PutUint64(n[:], uint64(len(user)))
	h.Write(n[:])
	h.Write([]byte(user))
	binary.BigEndian.PutUint64(n[:], version)
	h.Write(n[:])
	h.Write(password)
	h.Sum(out[:0])
	return out
}
