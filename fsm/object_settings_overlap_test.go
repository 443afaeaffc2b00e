package fsm

import "testing"

// A member below levelV040 would overwrite the QoS 2 state of one copy with that of another.
func TestSeparateCopiesNeedEveryMember(t *testing.T) {
	for level, want := range map[uint32]bool{levelV040 - 1: false, levelV040: true} {
		r := tapeAtLevel(t, level)
		if r.store.SeparateCopies() {
			t.Errorf("level %d: an existing cluster sends separate copies", level)
		}
		r.set(SettingOverlap+DefaultSuffix, OverlapSeparate)
		if got := r.store.SeparateCopies(); got != want {
			t.Errorf("level %d: a new cluster sends separate copies: %v, want %v", level, got, want)
		}
		if r.set(SettingOverlap, "single"); r.store.SeparateCopies() {
			t.Errorf("level %d: the setting does not override the cluster's default", level)
		}
	}
}
