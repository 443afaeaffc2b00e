package auth

import (
	"errors"
	"fmt"
	"testing"
	"time"
)

// signs is the login of a device behind one gateway that computes a new password for each attempt.
func (c *throttles) signs(user, client, password string) error {
	nonce := fmt.Sprint(c.turn.Load())
	return c.try(Login{Address: site(1), User: user, Client: client, Secret: hashID("", site(0), user, client, nonce), ByClient: true}, password)
}

func TestRefusedDevicesLeaveTheBudgetsToOthers(t *testing.T) {
	for name, userOf := range map[string]func(attempt int) string{
		"one user name":       func(int) string { return "product" },
		"changing user names": func(attempt int) string { return fmt.Sprint("signed;", attempt) },
	} {
		t.Run(name, func(t *testing.T) {
			withThrottles(t, 3, func(t *testing.T, c *throttles) {
				for round := range 900 { // Half an hour, so that the devices also stop counting as refused.
					for i := range 15 {
						_ = c.signs(userOf(100*round+i), fmt.Sprint("removed", i), "wrong") // It is refused or throttled.
					}
					if err := c.signs(userOf(100*round+99), fmt.Sprint("new", round), rightPassword); err != nil {
						t.Fatalf("round %d: a new device gets %v", round, err)
					}
					time.Sleep(2 * time.Second) // The devices retry at this interval, in virtual time.
				}
			})
		})
	}
}

func TestSigningDeviceGetsInAtItsSecondAttempt(t *testing.T) {
	withThrottles(t, 1, func(t *testing.T, c *throttles) {
		for i := range 100 {
			_ = c.signs("product", fmt.Sprint("removed", i), "wrong") // Their first refusals exhaust the usual budgets.
		}
		if first, second := c.signs("product", "good", rightPassword), c.signs("product", "good", rightPassword); !errors.Is(first, ErrThrottled) || second != nil {
			t.Errorf("the attempts end with %v and %v", first, second)
		}
	})
}

func TestGuessingByClientIDIsBounded(t *testing.T) {
	withThrottles(t, 3, func(t *testing.T, c *throttles) {
		const minutes = 20
		for i, end := 0, time.Now().Add(minutes*time.Minute); time.Now().Before(end); i++ {
			_ = c.signs("product", fmt.Sprint("guess", i%500), "wrong") // Only the count matters.
			time.Sleep(10 * time.Millisecond)                           // The attacker guesses far faster than the budgets refill.
		}
		// These are the ordinary budget, the retry budget and that of refused devices.
		if got, limit := c.checked.Load(), int64(20+200+200+minutes*(20+4+200)); got > limit {
			t.Errorf("%d guesses were checked, and the budgets allow %d", got, limit)
		}
	})
}

func TestThousandsOfRemovedDevicesAtOneAddress(t *testing.T) {
	withThrottles(t, 1, func(t *testing.T, c *throttles) {
		logIn := func(client, password string) error {
			return c.signs(fmt.Sprint(client, ";", c.turn.Load()), client, password)
		}
		if err := logIn("known", rightPassword); err != nil {
			t.Fatal(err)
		}
		for round := range 60 {
			for i := range 3000 {
				_ = logIn(fmt.Sprint("removed", i), "wrong") // It is refused or throttled.
			}
			if err := logIn("known", rightPassword); err != nil {
				t.Fatalf("round %d: a device that has logged in before gets %v", round, err)
			}
			time.Sleep(30 * time.Second) // The devices retry at this interval, in virtual time.
		}
		if err := logIn("new", rightPassword); err != nil {
			t.Errorf("after all have been refused once, a new device gets %v", err)
		}
	})
}
