package node

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/mqcluster/mqcluster/broker/listener"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/internal/sockets"
)

// A listener that is no longer configured keeps serving until all configured ones are open, because any of those may be
// meant to replace it. The caller of each method here holds s.mu.

// openListeners returns the listeners that accept connections.
func (s *listenerSet) openListeners() []*clientListener {
	return slices.DeleteFunc(slices.Concat(s.all, s.obsolete), func(p *clientListener) bool { return p.open == nil })
}

// inEffect returns the configurations with which the open listeners serve.
func (s *listenerSet) inEffect() (all []config.Listener) {
	for _, p := range s.openListeners() {
		all = append(all, p.active)
	}
	return all
}

// replaceObsolete closes the obsolete listeners if all others are open, or lack only a port that an obsolete one holds.
// It returns those that it has closed, which the caller must drain.
func (s *listenerSet) replaceObsolete(ctx context.Context) (closed []*clientListener) {
	waiting := slices.DeleteFunc(slices.Clone(s.all), func(p *clientListener) bool { return p.open != nil })
	isBlocked := func(p *clientListener) bool { return p.unchecked || s.checkCanOpen(ctx, &p.wanted) != nil }
	if len(s.obsolete) == 0 || slices.ContainsFunc(waiting, isBlocked) {
		return nil
	}
	s.closeAll(s.obsolete)
	for _, p := range waiting {
		s.reconcile(ctx, p)
	}
	failed := slices.IndexFunc(waiting, func(p *clientListener) bool { return p.open == nil })
	if failed < 0 {
		closed, s.obsolete = s.obsolete, nil
		return closed
	}
	// The check was wrong, so go back. The clients have stayed connected, and the broker knows them by the address.
	s.closeAll(waiting)
	for _, p := range waiting {
		p.open = nil
		if p.problem == nil {
			p.problem, p.since = waiting[failed].problem, waiting[failed].since
		}
	}
	for _, p := range s.obsolete {
		p.open, p.wanted = nil, p.active
		s.reconcile(ctx, p)
	}
	return nil
}

func (s *listenerSet) closeAll(all []*clientListener) {
	for _, p := range all {
		if err := p.close(); err != nil {
			s.n.log.Warn("a listener did not close cleanly", "err", err)
		}
	}
}

// checkCanOpen returns an error if a listener could not load its certificates, or could not bind its address even after
// this node has released the port.
func (s *listenerSet) checkCanOpen(ctx context.Context, c *config.Listener) error {
	if _, err := s.n.tls.openForClients(c); err != nil {
		return err
	}
	held, overlaps := 0, false
	for _, p := range s.openListeners() {
		if isSameSocket(&p.active, c) {
			return nil
		}
		if portOf(p.active.Address) == portOf(c.Address) {
			held++
			overlaps = overlaps || !isOneIP(p.active.Address) || !isOneIP(c.Address)
		}
	}
	err := listener.CheckBind(ctx, s.configFor(c))
	if errors.Is(err, syscall.EADDRINUSE) && overlaps && (sockets.StackOf(ctx) != nil || countListening(portOf(c.Address)) <= held) {
		return nil
	}
	return err
}

// isOneIP reports whether the host of an address is neither a wildcard nor a name.
func isOneIP(address string) bool {
	host, _, _ := net.SplitHostPort(address)
	ip := net.ParseIP(host)
	return ip != nil && !ip.IsUnspecified()
}

// countListening returns how many sockets of any process listen on a TCP port. It returns 0 on other systems than Linux.
func countListening(port string) (n int) {
	const listening = "0A"
	number, _ := strconv.Atoi(port) // The configuration has been validated.
	for _, table := range []string{"/proc/net/tcp", "/proc/net/tcp6"} {
		file, err := os.Open(table)
		if err != nil {
			continue
		}
		lines := bufio.NewScanner(file)
		lines.Scan() // the heading
		for lines.Scan() {
			fields := strings.Fields(lines.Text())
			if len(fields) > 3 && fields[3] == listening && strings.HasSuffix(fields[1], fmt.Sprintf(":%04X", number)) {
				n++
			}
		}
		_ = file.Close()
	}
	return n
}
