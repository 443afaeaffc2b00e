package auth

import (
	"net/netip"
	"time"
)

// Budget describes a leaky bucket that limits password guesses, for example those for one user or from one
// address. Its level is kept in a Throttle table under ID, as the time at which it will have drained.
type Budget struct {
	ID uint64 `json:"id"`
	// Each wrong guess adds Cost to the level. A login is not checked if that would take it beyond Size.
	Cost time.Duration `json:"cost"`
	Size time.Duration `json:"size"`
}

// appendBudget appends a Budget that allows a burst of limit guesses, and refills within the given number
// of throttle windows. A limit of 0 means unlimited, and appends nothing.
func (t *Throttle) appendBudget(to []Budget, id uint64, limit int, windows time.Duration) []Budget {
	if limit <= 0 {
		return to
	}
	size := windows * t.cfg.Window
	return append(to, Budget{ID: id, Cost: size / time.Duration(limit), Size: size})
}

// canAfford reports whether every budget has capacity for that many more wrong guesses. The caller holds mu.
func (t *Throttle) canAfford(table *recentMap[time.Duration], budgets []Budget, guesses int) bool {
	for _, b := range budgets {
		if max(table.get(b.ID)-t.elapsed(), 0)+time.Duration(guesses)*b.Cost > b.Size {
			return false
		}
	}
	return true
}

// chargeGuess adds the cost of one guess to each budget's level in table. The caller holds mu.
func (t *Throttle) chargeGuess(table *recentMap[time.Duration], budgets []Budget) {
	now := t.elapsed()
	for _, b := range budgets {
		table.put(b.ID, min(max(table.get(b.ID), now)+b.Cost, now+b.Size+maxOverdraft*b.Cost))
	}
}

// budgetsOf returns the budgets that a wrong login is charged to: the usual ones, with the user's first,
// and the reserves for clients that retry once those are exhausted. A user who has logged in from this
// address before gets separate budgets, which failures elsewhere and those of other users do not affect.
func (t *Throttle) budgetsOf(l Login) (usual, reserve []Budget) {
	c, site := &t.cfg, userAddressID(l.Address, l.User)
	if t.isRefusedDevice(l) {
		usual = t.appendBudget(nil, l.deviceID(), c.PerUser, 1)
		usual = t.appendBudget(usual, hashID("refused devices of user", netip.Addr{}, l.User), reserveFactor*c.PerUser, 1)
		return t.appendBudget(usual, l.addressID("refused devices"), reserveFactor*c.PerAddress, 1), nil
	}
	reserve = t.appendBudget(nil, hashID("site reserve", l.Address, l.User), reserveFactor*c.PerUser, reserveWindows)
	if t.hasEntry(tableUserAddresses, site) {
		return t.appendBudget(nil, site, c.PerUser, 1), reserve
	}
	usual = t.appendBudget(nil, hashID("user", netip.Addr{}, l.User), c.PerUser, 1)
	usual = t.appendBudget(usual, l.addressID("address"), c.PerAddress, 1)
	// The user's reserve is twice that of a (user, address) pair, so that one address cannot exhaust it.
	reserve = t.appendBudget(reserve, hashID("user reserve", netip.Addr{}, l.User), 2*reserveFactor*c.PerUser, reserveWindows)
	return usual, t.appendBudget(reserve, l.addressID("address reserve"), reserveFactor*c.PerAddress, reserveWindows)
}

// knownClientBudgets returns the budgets for a client that has logged in before, or nil. A device that is known only by its
// address and client ID also pays from a budget of its own, or it could try any number of other users' names.
func (t *Throttle) knownClientBudgets(l Login) (budgets []Budget) {
	if !t.hasEntry(tableClients, userClientID(l.User, l.Client)) {
		if !l.ByClient || !t.hasEntry(tableClients, l.deviceID()) {
			return nil
		}
		budgets = t.appendBudget(nil, l.deviceID(), t.cfg.PerUser, 1)
	}
	return t.appendBudget(budgets, hashID("clients", netip.Addr{}, l.User), t.cfg.PerUser, 1)
}
