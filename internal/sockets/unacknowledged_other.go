//go:build !linux

package sockets

func sendQueueBytes(uintptr) int { return 0 }
