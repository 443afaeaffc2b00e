//go:build !linux

package main

// yieldProcessors does nothing here.
func yieldProcessors() (restore func() error, err error) { return func() error { return nil }, nil }
