//go:build linux

package e2e

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// greedyWay acts as one peer until it has done its worst, or ctx ends. What it opens stays
// open until its process ends. An error says that it could not begin, which shows nothing;
// that it is refused is no error.
type greedyWay func(ctx context.Context, p *greedyPeer) error

// greedyPeer is what the peer knows. It has a process of its own, with less right to the
// processor than the others: a real one has its own machine.
type greedyPeer struct {
	Row                         string
	Source                      string // the address that it comes from
	TLS, Plain, WS, API, Health string
	CA                          []byte
	Token                       string
	For                         time.Duration

	mu     sync.Mutex
	counts map[string]int
	held   []net.Conn // lest they are collected, which closes them
}

// greedyVariable has the test program be a greedy peer; its value is one, as JSON.
const greedyVariable = "E2E_GREEDY_PEER"

// beGreedy is the life of the peer's process: it ends when its standard input does.
func beGreedy(config string) int {
	debug.SetMemoryLimit(256 << 20)
	p := &greedyPeer{counts: map[string]int{}}
	if err := json.Unmarshal([]byte(config), p); err != nil {
		fmt.Println("error:", err)
		return 1
	}
	rows := greedyRows()
	i := slices.IndexFunc(rows, func(r greedyRow) bool { return r.name == p.Row })
	ctx, cancel := context.WithTimeout(context.Background(), p.For)
	defer cancel()
	start := time.Now()
	if err := rows[i].run(ctx, p); err != nil {
		fmt.Println("error:", err)
	}
	took := time.Since(start).Round(time.Millisecond)
	<-ctx.Done() // what it holds has its effect, and the others time to notice
	fmt.Printf("done: %s in %v\n", p, took)
	_, _ = io.Copy(io.Discard, os.Stdin)
	return 0
}

// String is what it did.
func (p *greedyPeer) String() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	var out []string
	for what, n := range p.counts {
		out = append(out, fmt.Sprintf("%d %s", n, what))
	}
	slices.Sort(out)
	return strings.Join(out, ", ")
}

// did counts what was done.
func (p *greedyPeer) did(what string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.counts[what]++
}

// each runs f for 0 to n-1 at once and returns when all have returned or ctx has ended;
// who hangs by then, hangs on.
func (p *greedyPeer) each(ctx context.Context, n int, f func(i int)) {
	var all sync.WaitGroup
	for i := range n {
		all.Go(func() { f(i) })
	}
	done := make(chan struct{})
	go func() { all.Wait(); close(done) }()
	select {
	case <-done:
	case <-ctx.Done():
	}
}

// dial opens a connection from the peer's address, and keeps it.
func (p *greedyPeer) dial(ctx context.Context, address string) (net.Conn, error) {
	d := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(p.Source)}}
	conn, err := d.DialContext(ctx, "tcp", address)
	if err != nil {
		p.did("connections failed")
		return nil, err
	}
	p.did("connections")
	p.mu.Lock()
	defer p.mu.Unlock()
	p.held = append(p.held, conn)
	return conn, nil
}

// dialTLS is dial with TLS.
func (p *greedyPeer) dialTLS(ctx context.Context, address string) (net.Conn, error) {
	conn, err := p.dial(ctx, address)
	if err != nil {
		return nil, err
	}
	secure := p.secure(conn)
	return secure, secure.HandshakeContext(ctx)
}

// secure is TLS over conn, whose handshake is yet to come.
func (p *greedyPeer) secure(conn net.Conn) *tls.Conn {
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM(p.CA)
	return tls.Client(conn, &tls.Config{RootCAs: pool, ServerName: "127.0.0.1"})
}

// greedyLogin is a CONNECT with name and password.
func greedyLogin(o rawmqtt.Connect) rawmqtt.Connect {
	name := "greedy"
	o.Username, o.Password = &name, &name
	return o
}

// connect is a client of the peer, without TLS, which would cost it more than the node.
func (p *greedyPeer) connect(ctx context.Context, o rawmqtt.Connect) (*rawmqtt.Client, error) {
	conn, err := p.dial(ctx, p.Plain)
	if err != nil {
		return nil, err
	}
	raw := rawmqtt.New(conn, 5)
	ack, err := raw.Connect(greedyLogin(o))
	switch {
	case err != nil:
		p.did("clients cut")
		return nil, err
	case ack.Reason != 0:
		p.did(fmt.Sprintf("clients refused with 0x%02x", ack.Reason))
		return nil, fmt.Errorf("%v", ack)
	}
	p.did("clients")
	return raw, nil
}

// request is one to the API, or to the health port, where the token does no harm.
func (p *greedyPeer) request(method, path, body string) []byte {
	return fmt.Appendf(nil, "%s %s HTTP/1.1\r\nHost: node\r\nAuthorization: Bearer %s\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s",
		method, path, p.Token, len(body), body)
}

// peerProcess is a greedyPeer as the test sees it.
type peerProcess struct {
	cmd   *exec.Cmd
	stdin io.Closer
	lines chan string
	limit time.Duration
}

// startPeer starts the process of a greedy peer.
func (n *greedyNode) startPeer(row greedyRow, source string) *peerProcess {
	n.T.Helper()
	ca := harness.FileContent(n.T, n.Path("tls", "ca.crt"))
	config, err := json.Marshal(&greedyPeer{
		Row: row.name, Source: source, TLS: n.TLS, Plain: n.Plain, WS: n.ws, API: n.api, Health: n.Health, CA: ca, Token: n.token, For: greedyFor,
	})
	setup.Must(n.T, err)
	p := &peerProcess{cmd: exec.Command("nice", "-n", "10", os.Args[0]), lines: make(chan string, 100), limit: greedyFor + 10*time.Second}
	p.cmd.Env = append(os.Environ(), greedyVariable+"="+string(config))
	p.cmd.Stderr = os.Stderr
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	p.stdin, err = p.cmd.StdinPipe()
	setup.Must(n.T, err)
	out, err := p.cmd.StdoutPipe()
	setup.Must(n.T, err)
	setup.Must(n.T, p.cmd.Start())
	n.T.Cleanup(p.end)
	go func() {
		defer close(p.lines)
		for s := bufio.NewScanner(out); s.Scan(); {
			p.lines <- s.Text()
		}
	}()
	return p
}

// wait returns what the peer has done, when it has; or when much is closed.
func (p *peerProcess) wait(much <-chan struct{}) (said string, err error) {
	limit := time.After(p.limit)
	for {
		select {
		case line, ok := <-p.lines:
			if !ok {
				return said, errors.New("the greedy peer has ended")
			}
			if rest, ok := strings.CutPrefix(line, "error: "); ok {
				err = fmt.Errorf("the greedy peer could not begin: %s", rest)
			}
			if rest, ok := strings.CutPrefix(line, "done: "); ok {
				return rest, err
			}
		case <-much:
			return "cut short", errors.New("the node took so much memory that the greedy peer was stopped")
		case <-limit:
			return "not done", errors.New("the greedy peer did not come to its end")
		}
	}
}

// end ends the process, and with it all of its connections.
func (p *peerProcess) end() {
	if p.cmd.ProcessState != nil {
		return
	}
	_ = p.cmd.Process.Kill()
	for range p.lines { // until its end
	}
	_ = p.cmd.Wait()
}
