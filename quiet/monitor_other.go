//go:build !linux

package quiet

// CalmMonitor does nothing here.
func CalmMonitor() {}

func punctual() {}
