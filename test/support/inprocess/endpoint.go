package inprocess

import "github.com/mqcluster/mqcluster/internal/floating"

// SetEndpoints decides what each node's host reports about the floating address. Until then, no host has one.
func (b *Bubble) SetEndpoints(report func(node string) floating.Report) { b.endpoints.Store(&report) }

func (b *Bubble) readEndpoint(node string) floating.Report {
	if report := b.endpoints.Load(); report != nil {
		return (*report)(node)
	}
	return floating.Report{}
}
