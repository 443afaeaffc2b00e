package auth

import (
	"net/netip"
	"time"
)

// Budget is a leaky bucket. A table holds the time at which it is empty again.
type Budget struct {
	ID uint64 `json:"id"`
	// Each guess adds Cost, and no login is checked that would take it beyond Size.
	Cost time.Duration `json:"cost"`
	Size time.Duration `json:"size"`
}

// budget appends one that allows limit guesses at once and within so many windows, unless limit is 0.
func (t *Throttle) budget(to []Budget, id uint64, limit int, windows time.Duration) []Budget {
	if limit <= 0 {
		return to
	}
	size := windows * t.cfg.Window
	return append(to, Budget{ID: id, Cost: size / time.Duration(limit), Size: size})
}

func (t *Throttle) affords(table *recent[time.Duration], budgets []Budget, guesses int) bool {
	for _, b := range budgets {
		if max(table.get(b.ID)-t.now(), 0)+time.Duration(guesses)*b.Cost > b.Size {
			return false
		}
	}
	return true
}

func (t *Throttle) charge(table *recent[time.Duration], budgets []Budget) {
	now := t.now()
	for _, b := range budgets {
		table.put(b.ID, min(max(table.get(b.ID), now)+b.Cost, now+b.Size+maxDebt*b.Cost))
	}
}

// budgetsOf returns a login's usual budgets, the user's first, and its reserves. Where the user
// has logged in before, failures elsewhere and those of other users do not count.
func (t *Throttle) budgetsOf(l Login) (usual, reserve []Budget) {
	c, site := &t.cfg, siteID(l.Address, l.User)
	reserve = t.budget(nil, idOf("site reserve", l.Address, l.User), reserveSize*c.PerUser, reserveWindows)
	if t.has(tableSites, site) {
		return t.budget(nil, site, c.PerUser, 1), reserve
	}
	usual = t.budget(nil, idOf("user", netip.Addr{}, l.User), c.PerUser, 1)
	usual = t.budget(usual, idOf("address", l.Address), c.PerAddress, 1)
	// Twice that of a site, so that one address cannot empty it.
	reserve = t.budget(reserve, idOf("user reserve", netip.Addr{}, l.User), 2*reserveSize*c.PerUser, reserveWindows)
	return usual, t.budget(reserve, idOf("address reserve", l.Address), reserveSize*c.PerAddress, reserveWindows)
}
