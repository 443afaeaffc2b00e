//go:build !linux

package sockets

import "net"

func sendQueueBytes(int) int                         { return 0 }
func sendStateOf(net.Conn) (s sendState, known bool) { return s, false }
func setResetOnClose(net.Conn, bool)                 {}
