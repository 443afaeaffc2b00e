//go:build !linux

package process

import "time"

func exactCPU(int) (time.Duration, bool) { return 0, false }
