//go:build linux

package harness

import (
	"encoding/binary"
	"net"
	"os"

	"golang.org/x/sys/unix"
)

// socketQuery is a netlink message with a struct inet_diag_req_v2; see sock_diag(7).
type socketQuery struct {
	Header                unix.NlMsghdr
	Family, Protocol      uint8
	_                     [6]byte
	LocalPort, RemotePort [2]byte
	Local, Remote         [16]byte
	_                     uint32
	Cookie                int64 // -1 matches any
}

// SocketInode returns the inode of the IPv4 connection from local to remote, or 0 if it is closed. It does not read
// /proc/net/tcp, which a reconnect storm makes so long that the connections through the proxy would time out.
func SocketInode(local, remote *net.TCPAddr) (uint32, error) {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return 0, err
	}
	kernel := os.NewFile(uintptr(fd), "sock_diag")
	defer kernel.Close()
	q := socketQuery{Family: unix.AF_INET, Protocol: unix.IPPROTO_TCP, Cookie: -1}
	q.Header = unix.NlMsghdr{Len: uint32(binary.Size(q)), Type: unix.SOCK_DIAG_BY_FAMILY, Flags: unix.NLM_F_REQUEST}
	binary.BigEndian.PutUint16(q.LocalPort[:], uint16(local.Port))
	binary.BigEndian.PutUint16(q.RemotePort[:], uint16(remote.Port))
	copy(q.Local[:], local.IP.To4())
	copy(q.Remote[:], remote.IP.To4())
	if err := binary.Write(kernel, binary.NativeEndian, q); err != nil {
		return 0, err
	}
	const typeOffset, inodeOffset = 4, unix.SizeofNlMsghdr + 68
	response := make([]byte, 1024)
	if _, err := kernel.Read(response); err != nil || binary.NativeEndian.Uint16(response[typeOffset:]) == unix.NLMSG_ERROR {
		return 0, err
	}
	return binary.NativeEndian.Uint32(response[inodeOffset:]), nil
}
