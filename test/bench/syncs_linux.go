package main

// Slow syncs. A seccomp filter suspends a node's fsync, fdatasync and pwrite calls and reports
// them to a supervisor process. The supervisor holds those that wait for the disk, and then lets
// the kernel run them unchanged. strace cannot do this: it would either delay every pwrite, or
// only the calls on files named in advance.

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/mqcluster/mqcluster/internal/localcluster"
)

// These environment variables make this program a launcher (both) or a supervisor (the first).
const delayVariable, programVariable = "BENCH_SYNC_DELAY", "BENCH_PROGRAM"

// failingVariable names a directory. A file there with the process ID of a node makes its syncs take failingSync.
const failingVariable = "BENCH_FAILING_DISKS"

// failDisk makes the syncs of a node very slow. Its cluster must have been passed to slowDown.
func failDisk(c *localcluster.Cluster, n *localcluster.Node) error {
	if !slices.Contains(c.Env, failingVariable+"="+c.Dir) {
		return errors.New("this case needs a target whose syncs are delayed, such as three-2ms")
	}
	return os.WriteFile(filepath.Join(c.Dir, strconv.Itoa(n.Process().PID())), nil, 0o600)
}

// slowDown makes the cluster start its program through the launcher.
func slowDown(c *localcluster.Cluster, delay time.Duration) (err error) {
	c.Env = append(c.Env, delayVariable+"="+delay.String(), programVariable+"="+c.Program, failingVariable+"="+c.Dir)
	c.Program, err = os.Executable()
	return err
}

// runAsLauncher returns only if this process is neither a launcher nor a supervisor.
func runAsLauncher() {
	delay, err := time.ParseDuration(os.Getenv(delayVariable))
	if err != nil {
		return
	}
	if program := os.Getenv(programVariable); program != "" {
		err = launch(program)
	} else {
		err = supervise(delay)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "delay syncs:", err)
		os.Exit(1)
	}
	os.Exit(0)
}

// launch starts a supervisor, installs the filter and replaces this process with the program,
// which therefore keeps the process ID.
func launch(program string) error {
	runtime.LockOSThread() // the filter belongs to the thread that calls exec
	self, err := os.Executable()
	if err != nil {
		return err
	}
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	os.Unsetenv(programVariable)
	supervisor := exec.Command(self)
	// Spare processors keep the blocking system calls from holding up the timers.
	supervisor.Stdin, supervisor.Env = os.NewFile(uintptr(pair[1]), "launcher"), append(os.Environ(), "GOMAXPROCS=8")
	if err := supervisor.Start(); err != nil {
		return err
	}
	os.Unsetenv(delayVariable)
	listener, err := installFilter()
	if err != nil {
		return fmt.Errorf("install a seccomp filter (needs Linux 5.19): %w", err)
	}
	if err := unix.Sendmsg(pair[0], []byte{0}, unix.UnixRights(listener), nil, 0); err != nil {
		return err
	}
	// Only the first thread has inherited the request to end with the benchmark.
	if err := unix.Prctl(unix.PR_SET_PDEATHSIG, uintptr(unix.SIGKILL), 0, 0, 0); err != nil {
		return err
	}
	if program, err = exec.LookPath(program); err != nil {
		return err
	}
	return syscall.Exec(program, append([]string{program}, os.Args[1:]...), os.Environ())
}

func installFilter() (listener int, err error) {
	calls := []uint32{unix.SYS_FSYNC, unix.SYS_FDATASYNC, unix.SYS_PWRITE64, unix.SYS_PWRITEV, unix.SYS_PWRITEV2}
	filter := []unix.SockFilter{{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}} // the call's number
	for i, call := range calls {
		filter = append(filter, unix.SockFilter{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: call, Jt: uint8(len(calls) - i)})
	}
	filter = append(filter, unix.SockFilter{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ALLOW}, unix.SockFilter{Code: unix.BPF_RET, K: unix.SECCOMP_RET_USER_NOTIF})
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return 0, err
	}
	// Without WAIT_KILLABLE_RECV, a signal would restart the call and its delay.
	const flags = unix.SECCOMP_FILTER_FLAG_NEW_LISTENER | unix.SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV | unix.SECCOMP_FILTER_FLAG_SPEC_ALLOW
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	fd, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, flags, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		return 0, errno
	}
	return int(fd), nil
}

// suspendedCall is struct seccomp_notif of seccomp_unotify(2).
type suspendedCall struct {
	id     uint64
	thread uint32
	_      uint32
	number int32
	_      [12]byte
	args   [6]uint64
}

// supervise receives the filter's listener on standard input, and serves it until the program
// has ended.
func supervise(delay time.Duration) error {
	listener, err := receiveListener()
	if err != nil {
		return err
	}
	// Switch directly between the caller and this process. Kernels before 6.6 are just slower.
	_ = unix.IoctlSetInt(listener, unix.SECCOMP_IOCTL_NOTIF_SET_FLAGS, unix.SECCOMP_USER_NOTIF_FD_SYNC_WAKE_UP)
	failing := filepath.Join(os.Getenv(failingVariable), strconv.Itoa(os.Getppid()))
	for {
		ready := []unix.PollFd{{Fd: int32(listener), Events: unix.POLLIN}}
		if _, err := unix.Poll(ready, -1); errors.Is(err, unix.EINTR) {
			continue
		} else if err != nil || ready[0].Revents&unix.POLLHUP != 0 {
			return err
		}
		var call suspendedCall
		_, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(listener), unix.SECCOMP_IOCTL_NOTIF_RECV, uintptr(unsafe.Pointer(&call)))
		switch due := time.Now().Add(delay); {
		case errno == unix.ENOENT || errno == unix.EINTR: // a signal came first
		case errno != 0:
			return errno
		case call.syncs():
			go func() {
				if _, err := os.Stat(failing); err == nil {
					due = due.Add(failingSync)
				}
				for wait := time.Until(due); wait > 0; wait = time.Until(due) {
					span := unix.NsecToTimespec(int64(wait))
					_ = unix.Nanosleep(&span, nil) // the loop repeats an interrupted sleep
				}
				call.resume(listener)
			}()
		default:
			call.resume(listener)
		}
	}
}

func receiveListener() (int, error) {
	control := make([]byte, unix.CmsgSpace(4))
	_, n, _, _, err := unix.Recvmsg(0, []byte{0}, control, 0)
	if err != nil {
		return 0, err
	}
	messages, err := unix.ParseSocketControlMessage(control[:n])
	if err != nil || len(messages) != 1 {
		return 0, errors.Join(errors.New("the launcher sent no listener"), err)
	}
	fds, err := unix.ParseUnixRights(&messages[0])
	if err != nil {
		return 0, err
	}
	return fds[0], nil
}

// syncs reports whether the call waits for the disk.
func (c *suspendedCall) syncs() bool {
	switch {
	case c.number == unix.SYS_FSYNC, c.number == unix.SYS_FDATASYNC:
		return true
	case c.number == unix.SYS_PWRITEV2 && c.args[5]&(unix.RWF_DSYNC|unix.RWF_SYNC) != 0:
		return true
	}
	flags, _ := strconv.ParseUint(line(fmt.Sprintf("/proc/%d/fdinfo/%d", c.thread, c.args[0]), "flags"), 8, 64)
	return flags&unix.O_DSYNC != 0 // O_SYNC includes it
}

// resume lets the kernel run the call. It fails only if the caller was killed.
func (c *suspendedCall) resume(listener int) {
	response := struct {
		id    uint64
		_     [12]byte
		flags uint32
	}{id: c.id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}
	for errno := unix.EINTR; errno == unix.EINTR; {
		_, _, errno = unix.Syscall(unix.SYS_IOCTL, uintptr(listener), unix.SECCOMP_IOCTL_NOTIF_SEND, uintptr(unsafe.Pointer(&response)))
	}
}
