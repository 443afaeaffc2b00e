//go:build !linux

package broker

import (
	"net"
	"time"
)

// These stubs cannot inspect sockets, so on other systems only a completed write counts as progress.

func hasUnreadData(net.Conn) (more, known bool)    { return false, false }
func tcpStateOf(net.Conn) (s tcpState, known bool) { return s, false }
func isSendBufferEmpty(net.Conn) bool              { return false }
func setUserTimeout(net.Conn, time.Duration)       {}
