package auth

import (
	"crypto/sha256"
	"encoding/binary"
	"net/netip"
	"time"
)

// Table identifies one of the tables that the Throttles of all nodes replicate to each other. The numbers,
// and the inputs of hashID, are part of the protocol between nodes.
type Table uint8

const (
	tableBudgets       Table = iota
	tableGuesses             // fingerprints of wrong credentials, and refused devices
	tableUserAddresses       // (user, address) pairs that have logged in
	tableClients             // (user, client ID) pairs and devices that have logged in
	tableAddresses           // addresses from which any client has logged in
	// Tables is the number of tables.
	Tables
)

const (
	// loginTTL is how long a successful login is remembered, and addressTTL how long its address counts as in use.
	loginTTL   = 30 * 24 * time.Hour
	addressTTL = time.Hour
	// reshareInterval is how often at most a repeated successful login is sent to the peers again.
	reshareInterval = 5 * time.Minute
)

// Note is an update of one Throttle table entry, as sent to a peer. For is the entry's remaining lifetime. It
// contains no name and no password.
type Note struct {
	Table Table         `json:"t"`
	ID    uint64        `json:"id"`
	For   time.Duration `json:"for"`
	// Budgets are charged only if the entry is new, so that a wrong password that two nodes see at the same
	// time counts once. If Always is set, they are charged in any case.
	Budgets []Budget `json:"budgets,omitempty"`
	Always  bool     `json:"always,omitempty"`
}

// hashID derives the key of a Throttle table entry. It uses SHA-256 because clients choose the names, and
// must not be able to produce another client's key.
func hashID(kind string, address netip.Addr, names ...string) uint64 {
	a := address.As16()
	b := append(append(make([]byte, 0, 128), kind...), 0)
	b = append(b, a[:]...)
	for _, name := range names {
		b = append(binary.BigEndian.AppendUint32(b, uint32(len(name))), name...)
	}
	sum := sha256.Sum256(b)
	return binary.BigEndian.Uint64(sum[:])
}

// addressID returns the key of a budget that the logins from one address share. Tenants behind one gateway have separate
// ones, so that the outdated passwords of one fleet do not keep out the new devices of another.
func (l Login) addressID(kind string) uint64 {
	if l.Tenant == "" {
		return hashID(kind, l.Address)
	}
	return hashID(kind, l.Address, l.Tenant)
}

// deviceID is the key of the device that makes a login with ByClient.
func (l Login) deviceID() uint64 { return hashID("device", l.Address, l.Client, l.Tenant) }

func (t *Throttle) isRefusedDevice(l Login) bool {
	return l.ByClient && t.hasEntry(tableGuesses, l.deviceID())
}

func (t *Throttle) refusedDeviceNote(l Login) Note {
	return Note{Table: tableGuesses, ID: l.deviceID(), For: refusedDeviceWindows * t.cfg.Window}
}

func userAddressID(address netip.Addr, user string) uint64 { return hashID("site", address, user) }

func userClientID(user, client string) uint64 { return hashID("client", netip.Addr{}, user, client) }

func addressSecretID(address netip.Addr, secret uint64) uint64 {
	return hashID("seen", address) ^ secret
}

// denialID is the table key that records a rejected login. It includes the client ID, on which an
// authentication backend may base its decision.
func denialID(l Login) uint64 { return hashID("denied", netip.Addr{}, l.Client) ^ l.Secret }

func (t *Throttle) hasEntry(table Table, id uint64) bool {
	return t.tables[table].get(id) > t.elapsed()
}

func (t *Throttle) applyAndShare(n Note) {
	t.applyNote(n)
	if t.share != nil {
		t.share(n)
	}
}

// renew applies and shares n, unless that was done within reshareInterval. The caller holds mu.
func (t *Throttle) renew(n Note) {
	if t.tables[n.Table].get(n.ID) < t.elapsed()+n.For-reshareInterval {
		t.applyAndShare(n)
	}
}

// Learn applies table updates received from a peer.
func (t *Throttle) Learn(notes []Note) {
	for _, n := range notes {
		t.mu.Lock() // per note, so that logins continue meanwhile
		t.applyNote(n)
		t.mu.Unlock()
	}
}

// applyNote applies one update to the local tables, and charges its budgets. The caller holds mu.
func (t *Throttle) applyNote(n Note) {
	if n.Table >= Tables { // a table of a newer release
		return
	}
	if n.Always || !t.hasEntry(n.Table, n.ID) {
		t.chargeGuess(&t.tables[tableBudgets], n.Budgets)
	}
	if table := &t.tables[n.Table]; n.For > 0 {
		table.put(n.ID, max(table.get(n.ID), t.elapsed()+n.For))
	}
}

// Notes returns all unexpired entries of a table, for a peer that has just started.
func (t *Throttle) Notes(table Table) (notes []Note) {
	if table >= Tables {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	now := t.elapsed()
	for _, part := range []map[uint64]time.Duration{t.tables[table].old, t.tables[table].young} {
		for id, until := range part {
			if until > now {
				notes = append(notes, Note{Table: table, ID: id, For: until - now})
			}
		}
	}
	return notes
}

// recentMap is a bounded map that keeps at least the last maxTrackedKeys keys that were put, and at most
// twice as many. The zero value is empty. An LRU list would take several times the memory of these small
// entries, and an attacker can fill every table.
type recentMap[V any] struct{ young, old map[uint64]V }

func (r *recentMap[V]) get(key uint64) V {
	if v, ok := r.young[key]; ok {
		return v
	}
	return r.old[key]
}

func (r *recentMap[V]) put(key uint64, v V) {
	if r.young == nil || len(r.young) >= maxTrackedKeys {
		r.old, r.young = r.young, map[uint64]V{}
	}
	r.young[key] = v
	delete(r.old, key)
}
