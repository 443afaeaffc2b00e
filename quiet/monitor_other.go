//go:build !linux

package quiet

// CalmMonitor does nothing here.
func CalmMonitor() {}

// Punctual does nothing here.
func Punctual() {}
