//go:build !linux

package hugepages

import "context"

// Keep does nothing here.
func Keep(context.Context, func() int64) {}

// Move does nothing here.
func Move(context.Context) {}
