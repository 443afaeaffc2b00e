package sockets

import (
	"errors"
	"fmt"
	"net"
	"syscall"
)

// Explain returns the text of err, or the cause and the remedy if it is a failure to listen on an address.
func Explain(err error) string {
	if op, is := errors.AsType[*net.OpError](err); is && op.Op == "listen" && op.Addr != nil {
		switch {
		case errors.Is(err, syscall.EADDRINUSE):
			return fmt.Sprintf("address %s is in use: stop the process that is listening on it (see ss -ltnp), or configure another port", op.Addr)
		case errors.Is(err, syscall.EACCES):
			return fmt.Sprintf("no permission to listen on %s: use a port above 1023, or grant the binary the CAP_NET_BIND_SERVICE capability", op.Addr)
		case errors.Is(err, syscall.EADDRNOTAVAIL):
			return fmt.Sprintf("address %s does not belong to this machine: configure a local address", op.Addr)
		}
	}
	return err.Error()
}
