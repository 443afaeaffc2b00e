package auth

import (
	"crypto/sha256"
	"encoding/binary"
	"net/netip"
	"time"
)

// Table names a part of what the Throttles of all nodes have in common. The numbers, and the
// inputs of idOf, are part of the protocol between nodes.
type Table uint8

const (
	tableBudgets   Table = iota
	tableGuesses         // secrets that are wrong
	tableSites           // which user has logged in from which address
	tableClients         // and with which client ID
	tableAddresses       // from where anybody has logged in
	// Tables is their number.
	Tables
)

const (
	// knownFor is how long a login is remembered, usedFor how long an address counts as in use.
	knownFor = 30 * 24 * time.Hour
	usedFor  = time.Hour
	// retellAfter is how old a remembered login must be for the next one to be shared.
	retellAfter = 5 * time.Minute
)

// Note is an entry of a table, on its way to a peer. It holds no name and no password.
type Note struct {
	Table Table         `json:"t"`
	ID    uint64        `json:"id"`
	For   time.Duration `json:"for"`
	// Budgets are charged if the entry is new, so that a wrong password that two nodes find at
	// once counts once; with Always in any case.
	Budgets []Budget `json:"budgets,omitempty"`
	Always  bool     `json:"always,omitempty"`
}

// idOf is cryptographic because clients choose the names, and must not find another's ID.
func idOf(kind string, address netip.Addr, names ...string) uint64 {
	a := address.As16()
	b := append(append(make([]byte, 0, 128), kind...), 0)
	b = append(b, a[:]...)
	for _, name := range names {
		b = append(binary.BigEndian.AppendUint32(b, uint32(len(name))), name...)
	}
	sum := sha256.Sum256(b)
	return binary.BigEndian.Uint64(sum[:])
}

func siteID(address netip.Addr, user string) uint64 { return idOf("site", address, user) }

func clientID(user, client string) uint64 { return idOf("client", netip.Addr{}, user, client) }

func seenID(address netip.Addr, secret uint64) uint64 { return idOf("seen", address) ^ secret }

// deniedID includes the client ID, by which a source may decide.
func deniedID(l Login) uint64 { return idOf("denied", netip.Addr{}, l.Client) ^ l.Secret }

func (t *Throttle) has(table Table, id uint64) bool { return t.tables[table].get(id) > t.now() }

// Succeeded notes that a client has logged in, or is still connected. An anonymous one has no user.
func (t *Throttle) Succeeded(address netip.Addr, user, client string) {
	notes := []Note{{Table: tableAddresses, ID: idOf("used", address), For: usedFor}}
	if user != "" {
		notes = append(notes, Note{Table: tableSites, ID: siteID(address, user), For: knownFor})
	}
	if user != "" && client != "" {
		notes = append(notes, Note{Table: tableClients, ID: clientID(user, client), For: knownFor})
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, n := range notes {
		if t.tables[n.Table].get(n.ID) < t.now()+n.For-retellAfter {
			t.tell(n)
		}
	}
}

// InUse reports whether a client at that address was logged in within the last hour.
func (t *Throttle) InUse(address netip.Addr) bool {
	id := idOf("used", address)
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.has(tableAddresses, id)
}

func (t *Throttle) tell(n Note) {
	t.learn(n)
	if t.share != nil {
		t.share(n)
	}
}

// Learn takes notes from a peer.
func (t *Throttle) Learn(notes []Note) {
	for _, n := range notes {
		t.mu.Lock() // for each, so that logins go on
		t.learn(n)
		t.mu.Unlock()
	}
}

func (t *Throttle) learn(n Note) {
	if n.Table >= Tables { // of a later version
		return
	}
	if n.Always || !t.has(n.Table, n.ID) {
		t.charge(&t.tables[tableBudgets], n.Budgets)
	}
	if table := &t.tables[n.Table]; n.For > 0 {
		table.put(n.ID, max(table.get(n.ID), t.now()+n.For))
	}
}

// Notes returns a whole table, for a peer that has started.
func (t *Throttle) Notes(table Table) (notes []Note) {
	if table >= Tables {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	now := t.now()
	for _, part := range []map[uint64]time.Duration{t.tables[table].old, t.tables[table].young} {
		for id, until := range part {
			if until > now {
				notes = append(notes, Note{Table: table, ID: id, For: until - now})
			}
		}
	}
	return notes
}
