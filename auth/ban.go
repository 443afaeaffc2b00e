package auth

import (
	"errors"
	"fmt"
	"iter"
	"net/netip"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/mqcluster/mqcluster/internal/fault"
)

// The kinds of a Ban.
const (
	BanAddress = "address"
	BanUser    = "user"
	BanClient  = "client"
)

// ErrBanned means that the client's address, user or client ID is banned, by an operator or by a node
// that detected abuse. Ban.Err wraps it with the details.
var ErrBanned = errors.New("banned")

// Ban denies access to the cluster to one network, user or client ID.
type Ban struct {
	Kind string
	// Value is a user name, a client ID, or a network in CIDR notation whose host bits are zero.
	Value  string
	Reason string
	// Automatic is set if a node created the ban after detecting abuse, rather than an operator.
	Automatic bool
}

// Err returns ErrBanned, wrapped with the ban's kind, value and reason.
func (b Ban) Err() error {
	why := ""
	if b.Reason != "" {
		why = " (" + b.Reason + ")"
	}
	return fmt.Errorf("%w: %s %q%s", ErrBanned, b.Kind, b.Value, why)
}

const maxClientIDLen = 65535

// ParseBan builds and validates a ban from an operator's input. An address ban takes a single IP address
// or a CIDR network, and is normalised to CIDR.
func ParseBan(kind, value string) (Ban, error) {
	b := Ban{Kind: kind, Value: value}
	if kind == BanAddress {
		p, err := parseNetwork(value)
		if err != nil {
			return b, err
		}
		b.Value = p.String()
	}
	return b, b.Validate()
}

func parseNetwork(text string) (netip.Prefix, error) {
	if a, err := netip.ParseAddr(text); err == nil && a.Zone() == "" {
		a = a.Unmap()
		return netip.PrefixFrom(a, a.BitLen()), nil
	}
	p, err := netip.ParsePrefix(text)
	if err != nil || p.Addr().Is4In6() {
		return p, fault.AddressInvalid.New(text)
	}
	return p.Masked(), nil
}

// Validate checks that the kind is known and that the value is well formed. Apply stores the
// codes of its errors in the replicated state, so all versions must return the same ones.
func (b Ban) Validate() error {
	switch b.Kind {
	case BanAddress:
		p, err := parseNetwork(b.Value)
		if err == nil && p.String() != b.Value {
			err = fault.NetworkInvalid.New(b.Value, p)
		}
		return err
	case BanUser:
		return ValidUser(b.Value)
	case BanClient:
		if b.Value == "" || len(b.Value) > maxClientIDLen || !utf8.ValidString(b.Value) || strings.Contains(b.Value, "\x00") {
			return fault.ClientIDInvalid.New(b.Value, maxClientIDLen)
		}
		return nil
	}
	return fault.BanKindInvalid.New(b.Kind)
}

// Bans is the set of active bans. It is immutable and safe for concurrent use: With and Without copy the
// map of the affected kind only. The zero value is empty.
type Bans struct {
	networks      map[netip.Prefix]Ban
	prefixLengths []int // the distinct prefix lengths in networks, longest first
	users         map[string]Ban
	usersByLower  map[string]string // maps a lower-case name to its key in users
	clients       map[string]Ban
}

// NewBans builds a set of bans. It skips those with an unknown kind or an unparsable address.
func NewBans(all iter.Seq[Ban]) *Bans {
	b := &Bans{networks: map[netip.Prefix]Ban{}, users: map[string]Ban{}, clients: map[string]Ban{}}
	for one := range all {
		b.put(one)
	}
	b.rebuildIndexes()
	return b
}

func (b *Bans) put(one Ban) {
	switch one.Kind {
	case BanAddress:
		if p, err := parseNetwork(one.Value); err == nil {
			b.networks[p] = one
		}
	case BanUser:
		b.users[one.Value] = one
	case BanClient:
		b.clients[one.Value] = one
	}
}

func (b *Bans) rebuildIndexes() {
	b.usersByLower = make(map[string]string, len(b.users))
	for name := range b.users {
		b.usersByLower[strings.ToLower(name)] = name
	}
	b.prefixLengths = b.prefixLengths[:0:0]
	for p := range b.networks {
		if !slices.Contains(b.prefixLengths, p.Bits()) {
			b.prefixLengths = append(b.prefixLengths, p.Bits())
		}
	}
	slices.SortFunc(b.prefixLengths, func(x, y int) int { return y - x }) // Address tries the narrowest first
}

// Len returns the number of bans.
func (b *Bans) Len() int { return len(b.networks) + len(b.users) + len(b.clients) }

// Address returns the ban of a network that contains a. It prefers an operator's ban to an automatic one.
func (b *Bans) Address(a netip.Addr) (automatic Ban, found bool) {
	a = a.Unmap().WithZone("")
	for _, n := range b.prefixLengths {
		if n > a.BitLen() {
			continue
		}
		if p, err := a.Prefix(n); err == nil {
			if one, ok := b.networks[p]; ok && !one.Automatic {
				return one, true
			} else if ok {
				automatic, found = one, true
			}
		}
	}
	return automatic, found
}

// User returns the ban on a user name. The empty name of an anonymous client is never banned.
func (b *Bans) User(name string) (Ban, bool) {
	one, ok := b.users[name]
	return one, ok
}

// Spelling returns the banned user name that equals name when case is ignored, or "" if there is none.
func (b *Bans) Spelling(name string) string { return b.usersByLower[strings.ToLower(name)] }

// Client returns the ban on a client ID.
func (b *Bans) Client(id string) (Ban, bool) {
	one, ok := b.clients[id]
	return one, ok
}

// Check returns ErrBanned if an operator has banned the address, the user or the client ID. The address
// may be the zero value. Automatic bans are ignored: they only refuse new connections, and revoke no access.
func (b *Bans) Check(a netip.Addr, user, client string) error {
	if b.Len() == 0 {
		return nil
	}
	if one, ok := b.User(user); ok && !one.Automatic {
		return one.Err()
	}
	if one, ok := b.Client(client); ok && !one.Automatic {
		return one.Err()
	}
	if one, ok := b.Address(a); ok && !one.Automatic {
		return one.Err()
	}
	return nil
}

// Shorten truncates text to at most n bytes at a character boundary, and ends it with "…" if it was cut.
func Shorten(text string, n int) string {
	const mark = "…"
	if len(text) <= n {
		return text
	}
	cut := max(n-len(mark), 0)
	for cut > 0 && !utf8.RuneStart(text[cut]) {
		cut--
	}
	return text[:cut] + mark
}
