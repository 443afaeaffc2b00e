//go:build !linux

package main

import (
	"errors"
	"time"

	"github.com/mqcluster/mqcluster/internal/localcluster"
)

type preciseTimer struct{}

func newPreciseTimer() (preciseTimer, error) { return preciseTimer{}, nil }

func (preciseTimer) sleepUntil(due time.Time) error {
	time.Sleep(time.Until(due)) // the proxy's delay; only Linux has the more precise timer
	return nil
}

func (preciseTimer) close() {}

func runAsLauncher() {}

func failDisk(c *localcluster.Cluster, _ *localcluster.Node) error { return slowDown(c, 0) }

func slowDown(*localcluster.Cluster, time.Duration) error {
	return errors.New("syncs can be delayed only on Linux")
}
