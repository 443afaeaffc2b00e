package sockets

import (
	"net"

	"golang.org/x/sys/unix"
)

func sendQueueBytes(fd int) int {
	bytes, _ := unix.IoctlGetInt(fd, unix.SIOCOUTQ) // It is 0 on failure.
	return bytes
}

func sendStateOf(conn net.Conn) (s sendState, known bool) {
	Control(conn, func(fd int) {
		// The size of the queue needs a call of its own. An acknowledgement between the calls would falsify the sum.
		const tries = 8
		for range tries {
			queued := sendQueueBytes(fd)
			info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
			if known = err == nil; !known {
				return
			}
			after := sendQueueBytes(fd)
			s = sendState{written: info.Bytes_acked + uint64(after), acked: info.Bytes_acked, unanswered: info.Retransmits > 0 || info.Probes > 0}
			if s.sent = s.written - min(uint64(info.Notsent_bytes), uint64(after)); after == queued {
				return
			}
		}
	})
	return s, known
}

// setResetOnClose sets whether closing the socket discards the data that its peer has not acknowledged.
func setResetOnClose(conn net.Conn, on bool) {
	var linger unix.Linger
	if on {
		linger.Onoff = 1
	}
	Control(conn, func(fd int) {
		_ = unix.SetsockoptLinger(fd, unix.SOL_SOCKET, unix.SO_LINGER, &linger) // It cannot fail on an open TCP socket.
	})
}
