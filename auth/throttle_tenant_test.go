package auth

import (
	"errors"
	"fmt"
	"net/netip"
	"testing"
	"time"
)

func TestTenantsAtOneAddressHaveSeparateBudgets(t *testing.T) {
	throttle, gateway := NewThrottle(ThrottleConfig{PerAddress: 3, PerUser: 3, Window: time.Hour}), netip.MustParseAddr("192.0.2.1")
	guess := func(tenant string, n uint64) error {
		trial, err := throttle.Begin(t.Context(), Login{Address: gateway, Tenant: tenant, User: fmt.Sprint(tenant, ".", n), Secret: n})
		if err == nil {
			trial.End(Wrong)
		}
		return err
	}
	for n := range uint64(4) {
		if err := guess("acme", n+1); errors.Is(err, ErrThrottled) != (n == 3) {
			t.Errorf("guess %d: %v", n+1, err)
		}
	}
	if err := errors.Join(guess("beta", 10), guess("", 11)); err != nil {
		t.Errorf("a neighbour at the same address: %v", err)
	}
}
