package main

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base32"
	"fmt"
	"time"
)

// busyPlan describes the clients of the busy fleet and their messages. Every process derives the same
// clients from it.
type busyPlan struct {
	Clients    int
	Generators int
	// ReadingEvery and StateEvery are of one sensor, CommandEvery of one device.
	ReadingEvery, StateEvery, CommandEvery time.Duration
	// Secret is what passwords are derived from, so that no process needs a list.
	Secret []byte
}

// watchers is how many dashboards watch each area. One of them has a persistent
// session, which is owed every message of its area.
const watchers = 4

// commanders are clients beside the fleet's: they send the commands.
const commanders = 4

// stormShare is how many clients there are for each that takes part in the storm.
const stormShare = 3

// role is what a client does.
type role byte

const (
	sensorRole role = iota
	deviceRole
	dashboardRole
	commanderRole
)

var roleNames = [...]string{"sensor", "device", "dashboard", "commander"}

func (r role) String() string { return roleNames[r] }

func (p *busyPlan) sensors() int    { return p.Clients * 10 / 15 }
func (p *busyPlan) dashboards() int { return p.Clients / 15 }
func (p *busyPlan) devices() int    { return p.Clients - p.sensors() - p.dashboards() }
func (p *busyPlan) areas() int      { return max(1, p.dashboards()/watchers) }

// all is how many clients there are with the commanders. Their numbers are 0 to
// all-1: sensors, devices, dashboards, commanders.
func (p *busyPlan) all() int { return p.Clients + commanders }

// place returns the role of client n and its number among those of the role.
func (p *busyPlan) place(n int) (role, int) {
	for r, count := range []int{p.sensors(), p.devices(), p.dashboards()} {
		if n < count {
			return role(r), n
		}
		n -= count
	}
	return commanderRole, n
}

// number is the inverse of place.
func (p *busyPlan) number(r role, k int) int {
	for i, count := range []int{p.sensors(), p.devices(), p.dashboards()} {
		if role(i) < r {
			k += count
		}
	}
	return k
}

// name is the user name and the client id.
func (p *busyPlan) name(n int) string {
	r, k := p.place(n)
	return fmt.Sprintf("%s%05d", r, k)
}

func (p *busyPlan) password(name string) string {
	mac := hmac.New(sha256.New, p.Secret)
	mac.Write([]byte(name))
	return base32.StdEncoding.EncodeToString(mac.Sum(nil)[:15])
}

// storms tells whether client n takes part in the storm. Commanders do not.
func (p *busyPlan) storms(n int) bool { return n < p.Clients && n%stormShare == 0 }

// stormers is how many do.
func (p *busyPlan) stormers() int { return (p.Clients + stormShare - 1) / stormShare }

// stormGenerators is how many load processes, the first ones, have only clients that take part in the
// storm. It is 0 if there is only one process.
func (p *busyPlan) stormGenerators() int {
	if p.Generators == 1 {
		return 0
	}
	return max(1, p.Generators/stormShare)
}

// generator is the load process that has client n. Those that storm are in others than
// those that are measured meanwhile: in one process their handshakes would stand before
// everything else in its queue, and what is measured would be that.
func (p *busyPlan) generator(n int) int {
	stormy := p.stormGenerators()
	switch {
	case stormy == 0:
		return n % p.Generators
	case p.storms(n):
		return n / stormShare % stormy
	}
	return stormy + n/stormShare%(p.Generators-stormy)
}

// persistent tells whether client n has a session that outlives its connection.
func (p *busyPlan) persistent(n int) bool {
	r, k := p.place(n)
	return r == deviceRole || r == dashboardRole && k < p.areas()
}

// The number of a stream is twice that of its sensor, or of the device that is commanded, and 1 more for states.

func readings(n int) stream { return stream(2 * n) }
func states(n int) stream   { return stream(2*n + 1) }
func commands(n int) stream { return stream(2 * n) }

// isState reports whether the messages of a stream are states, which are retained.
func isState(s stream) bool { return s%2 == 1 }

// topic is where the messages of a stream go.
func (p *busyPlan) topic(s stream) string {
	n := int(s / 2)
	r, k := p.place(n)
	switch {
	case r == deviceRole:
		return "command/" + p.name(n)
	case isState(s):
		return fmt.Sprintf("fleet/area%d/%s/state", k%p.areas(), p.name(n))
	}
	return fmt.Sprintf("fleet/area%d/%s/reading", k%p.areas(), p.name(n))
}

// filters are what client n subscribes to.
func (p *busyPlan) filters(n int) []string {
	switch r, k := p.place(n); r {
	case deviceRole:
		return []string{p.topic(commands(n))}
	case dashboardRole:
		area := fmt.Sprintf("fleet/area%d/+/", k%p.areas())
		return []string{area + "reading", area + "state"}
	}
	return nil
}

// publishes are the streams of client n.
func (p *busyPlan) publishes(n int) (out []stream) {
	switch r, k := p.place(n); r {
	case sensorRole:
		return []stream{readings(n), states(n)}
	case commanderRole:
		for d := k; d < p.devices(); d += commanders {
			out = append(out, commands(p.number(deviceRole, d)))
		}
	}
	return out
}

// owed are the streams that client n subscribes to.
func (p *busyPlan) owed(n int) (out []stream) {
	switch r, k := p.place(n); r {
	case deviceRole:
		return []stream{commands(n)}
	case dashboardRole:
		for s := k % p.areas(); s < p.sensors(); s += p.areas() {
			out = append(out, readings(s), states(s))
		}
	}
	return out
}

// every is the time between two messages of a stream.
func (p *busyPlan) every(s stream) time.Duration {
	switch r, _ := p.place(int(s / 2)); {
	case r == deviceRole:
		return p.CommandEvery
	case isState(s):
		return p.StateEvery
	}
	return p.ReadingEvery
}

// roleRules are the access rules of the roles.
var roleRules = map[role][]string{
	sensorRole:    {"allow publish fleet/+/%u/+"},
	deviceRole:    {"allow subscribe command/%u"},
	dashboardRole: {"allow subscribe fleet/#"},
	commanderRole: {"allow publish command/#"},
}
