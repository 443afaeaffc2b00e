//go:build !linux

package loadgen

import "time"

// sleeper paces messages with time.Sleep. Linux has a more precise implementation.
type sleeper struct{}

func newSleeper() sleeper { return sleeper{} }

func (sleeper) sleep(ns int64) { time.Sleep(time.Duration(ns)) }

func (sleeper) close() {}
