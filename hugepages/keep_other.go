//go:build !linux

package hugepages

import "context"

// Keep does nothing here.
func Keep(context.Context) {}

// Move does nothing here.
func Move(context.Context) {}
