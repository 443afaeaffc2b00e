package inprocess

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/mqcluster/mqcluster/cluster/consensus"
	"github.com/mqcluster/mqcluster/cluster/raftlog"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/app"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/internal/floating"
	"github.com/mqcluster/mqcluster/internal/localcluster"
	"github.com/mqcluster/mqcluster/internal/process"
	"github.com/mqcluster/mqcluster/internal/sockets"
	"github.com/mqcluster/mqcluster/node"
	"github.com/mqcluster/mqcluster/test/support/memnet"
)

// killed is the exit code of a process that a signal has ended.
const killed = -1

// startLatency is how long a process takes to start. Snapshots and backups are named by the time.
const startLatency = 20 * time.Millisecond

// Start implements localcluster.Runner. The process understands SIGTERM, SIGINT, SIGHUP and SIGKILL. It cannot be
// paused, because its goroutines would have to stop while the clock runs.
func (b *Bubble) Start(n *localcluster.Node, env []string, args ...string) (*process.Process, error) {
	log, err := os.OpenFile(n.LogFile, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}
	var current atomic.Pointer[instance]
	launch := func() *instance {
		current.Store(b.newInstance(n.Name, n.Dir, log))
		return current.Load()
	}
	time.Sleep(startLatency)
	first := launch()
	return process.Simulate(n.Name, n.LogFile, func(s syscall.Signal) error { return current.Load().signal(s) }, func() int {
		defer log.Close()
		for i := first; ; i = launch() {
			if code := i.run(env, args); !i.restarts {
				return code
			}
		}
	}), nil
}

// instance is one run of the program. A node that restarts itself to be rebuilt gets a new one.
type instance struct {
	bubble *Bubble
	dir    string
	disk   *Disk
	host   *memnet.Host
	log    *os.File

	ctx       context.Context
	terminate context.CancelFunc
	hangups   atomic.Pointer[chan<- os.Signal]
	node      atomic.Pointer[aborter]

	crashOnce sync.Once
	crashing  chan struct{} // closed when crash has set the two fields below
	exitCode  int
	restarts  bool
	crashed   chan struct{} // closed when the files are as the crash leaves them
	offline   chan struct{} // closed when nothing that the instance does has an effect any more
}

// aborter is the part of node.Node that a crash needs.
type aborter interface{ Abort() error }

func (b *Bubble) newInstance(name, dir string, log *os.File) *instance {
	i := &instance{
		bubble: b, dir: dir, disk: b.Disk(name), host: b.Network.NewHost(name), log: log,
		crashing: make(chan struct{}), crashed: make(chan struct{}), offline: make(chan struct{}),
	}
	i.ctx, i.terminate = context.WithCancel(sockets.WithStack(context.Background(), i.host))
	return i
}

func (i *instance) signal(s syscall.Signal) error {
	switch s {
	case syscall.SIGTERM, syscall.SIGINT:
		i.terminate()
	case syscall.SIGKILL:
		i.crash(killed, false)
	case syscall.SIGHUP:
		select {
		case *i.hangups.Load() <- s:
		default: // A reload is pending already.
		}
	case syscall.SIGCONT:
	default:
		return fmt.Errorf("the signal %q needs a real process", s)
	}
	return nil
}

func (i *instance) crash(exitCode int, restarts bool) {
	i.crashOnce.Do(func() {
		i.exitCode, i.restarts = exitCode, restarts
		close(i.crashing)
	})
}

// Write appends to the node's log, until it has crashed.
func (i *instance) Write(p []byte) (int, error) {
	select {
	case <-i.crashed:
		return len(p), nil
	default:
		return i.log.Write(p)
	}
}

// run runs the command line until it returns or crashes, and returns the exit code.
func (i *instance) run(env, args []string) int {
	defer i.host.Kill()
	defer i.terminate()
	program := app.New(&cli.Console{In: strings.NewReader(""), Out: i, Err: i, Env: env}, build, i.open)
	program.NotifyReload = func(c chan<- os.Signal) func() {
		i.hangups.Store(&c)
		return func() {}
	}
	returned := make(chan int, 1)
	go func() { returned <- program.Main(i.ctx, args) }()
	select {
	case code := <-returned:
		return code
	case <-i.crashing:
	}
	// Goroutines cannot be killed. So the files are copied while all goroutines are blocked, and are put back
	// after the node has stopped without a network, which can take a second of virtual time.
	i.bubble.Wait()
	copied, keep := i.dir+".crashed", !i.bubble.hasPassed() // Nobody reads the files of a test that has passed.
	var err error
	if keep {
		err = copyDir(i.dir, copied)
	}
	close(i.crashed)
	i.host.Kill()
	// Only now may a pending write return. It is not in the copy, so no peer may hear that it was stored.
	close(i.offline)
	if n := i.node.Load(); n != nil {
		_ = (*n).Abort() // A crashed node may fail in any way.
	}
	i.terminate()
	<-returned
	if keep && !errors.Is(err, fs.ErrNotExist) {
		if err := errors.Join(err, os.RemoveAll(i.dir), os.Rename(copied, i.dir)); err != nil {
			i.bubble.outer.Errorf("cannot keep the files of a crashed node: %v", err)
		}
	}
	return i.exitCode
}

// open is openNode with the instance's disk, and with a fatal error as a crash.
func (i *instance) open(ctx context.Context, cfg config.Config, deps node.Deps) (app.Node, error) {
	deps.Storage = &consensus.Storage{Wrap: func(log raftlog.LogStore) raftlog.LogStore {
		return delayedLog{log, func() { i.disk.write(i.offline) }}
	}, BeforeApply: func() { time.Sleep(time.Duration(i.disk.apply.Load())) }}
	// The caller may hold a mutex, so this returns. The node can no longer reach anybody.
	deps.Fatal = func(err error) {
		fmt.Fprintln(i, "mqcluster:", err)
		i.host.Kill()
		i.crash(1, errors.Is(err, node.ErrRebuild) && ctx.Err() == nil)
	}
	deps.ReadEndpoint = func(context.Context) floating.Report { return i.bubble.readEndpoint(cfg.Node.ID) }
	deps.IdleCPU = true
	deps.Wall = func() time.Time { return time.Now().Add(time.Duration(i.bubble.clockOffset(cfg.Node.ID).Load())) }
	n, err := openNode(ctx, cfg, deps)
	if err == nil {
		i.node.Store(new(n.(aborter)))
	}
	return n, err
}

// copyDir copies a directory with the modes and modification times of its files.
func copyDir(from, to string) error {
	return filepath.Walk(from, func(path string, info fs.FileInfo, err error) error {
		if err != nil {
			return err
		}
		target := to + strings.TrimPrefix(path, from)
		if info.IsDir() {
			return os.Mkdir(target, info.Mode())
		}
		return errors.Join(copyFile(path, target, info.Mode()), os.Chtimes(target, time.Time{}, info.ModTime()))
	})
}

func copyFile(from, to string, mode fs.FileMode) error {
	source, err := os.Open(from)
	if err != nil {
		return err
	}
	defer source.Close()
	target, err := os.OpenFile(to, os.O_CREATE|os.O_WRONLY, mode)
	if err != nil {
		return err
	}
	_, err = target.ReadFrom(source)
	return errors.Join(err, target.Close())
}
