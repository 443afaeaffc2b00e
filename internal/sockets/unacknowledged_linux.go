package sockets

import "golang.org/x/sys/unix"

func sendQueueBytes(fd uintptr) int {
	bytes, _ := unix.IoctlGetInt(int(fd), unix.SIOCOUTQ) // It is 0 on failure.
	return bytes
}
