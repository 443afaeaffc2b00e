//go:build !linux

package installer

import (
	"errors"
	"net/netip"
)

func findOwner(string, netip.Addr) (string, error) {
	return "", errors.New("a floating address needs Linux")
}
