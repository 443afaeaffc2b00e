package fsm

// PassedGap stands for all the gaps that a reader has passed since its last record.
type PassedGap struct {
	Found  bool
	Reason GapReason // 0 if the history does not list the gap, as for trimmed records
}

// NamedGap is the reverse of PassedGap.Named.
func NamedGap(found bool, reason string) PassedGap {
	if !found {
		return PassedGap{}
	}
	return PassedGap{true, ParseGapReason(reason)}
}

// Named returns the fields of g, with the name of its reason if it has one.
func (g PassedGap) Named() (found bool, reason string) {
	if g.Reason == 0 {
		return g.Found, ""
	}
	return g.Found, g.Reason.String()
}

// Join returns the gap that stands for g and a later one. Its reason is that of a skip only if both are skips, because such a
// reason tells the reader that no acknowledged message is missing.
func (g PassedGap) Join(later PassedGap) PassedGap {
	if g.gravity() > later.gravity() {
		return g
	}
	return later
}

func (g PassedGap) gravity() int {
	switch {
	case !g.Found:
		return 0
	case g.Reason.isSkip():
		return 1
	case g.Reason == 0:
		return 2
	}
	return 3
}
