package app

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
)

func (a *App) debugCommand() *cobra.Command {
	var seconds time.Duration
	cmd := &cobra.Command{
		Use:   "debug [FOLDER|FILE.tar.gz|-]",
		Short: "Collect a diagnostics bundle",
		Long: `Collects diagnostics from a running node into a directory, or into an archive if the
name ends in .tar.gz. With -, the archive is written to standard output. The bundle
contains goroutines.txt (stack traces and wait times), heap.pprof and cpu.pprof
(profiles for go tool pprof), and build.txt (the version). It contains no messages or
passwords. The command changes nothing, and works on a hung node as long as its admin
socket responds.

If the admin socket does not respond, kill -QUIT makes the process write its stack
traces to the server log and exit.

With more than 1,000 goroutines, identical stacks are grouped and wait times are
omitted, because listing each one would pause a large node for several seconds.`,
		Example: `  mqcluster debug
  mqcluster debug node-a.tar.gz --cpu 30s
  mqcluster debug ./node-a
  mqcluster debug - > node-a.tar.gz`,
	}
	r := a.RemoteFlags(cmd)
	cli.DurationVar(cmd.Flags(), &seconds, "cpu", 5*time.Second, "duration of the CPU profile, 1s to 60s")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		to := "mqcluster-debug-" + time.Now().UTC().Format("20060102T150405Z") + ".tar.gz"
		if len(args) == 1 {
			to = args[0]
		}
		if seconds < time.Second || seconds > time.Minute {
			return cli.Usagef("invalid --cpu %s: must be between 1s and 60s", seconds)
		}
		r.Timeout += seconds
		write, done, err := a.openBundle(to)
		if err != nil {
			return err
		}
		err = r.Call(cmd, func(ctx context.Context, c *api.Client) error {
			// The files that help most with a hung node are fetched first.
			for _, name := range []string{"goroutines.txt", "build.txt", "heap.pprof", "cpu.pprof"} {
				f, err := c.Debug(ctx, api.DebugRequest{What: name, Seconds: int(seconds.Seconds())})
				if err != nil {
					return fmt.Errorf("the bundle is incomplete, %s and later files are missing: %w", name, err)
				}
				text, err := gunzip(f.Gzip)
				if err != nil {
					return err
				}
				if err := write(name, text); err != nil {
					return err
				}
			}
			return nil
		})
		if err = errors.Join(err, done()); err == nil && to != "-" {
			fmt.Fprintln(a.Out, cli.Printable(to))
		}
		return err
	}
	return cmd
}

func gunzip(data []byte) ([]byte, error) {
	z, err := gzip.NewReader(bytes.NewReader(data))
	if err != nil {
		return nil, err
	}
	return io.ReadAll(z)
}

// openBundle creates the destination of a diagnostics bundle: a directory, a .tar.gz file, or standard output
// for -. write adds one file to it, and done finishes it.
func (a *App) openBundle(to string) (write func(name string, text []byte) error, done func() error, err error) {
	if to == "-" {
		out, err := a.ArchiveOut()
		write, done = newTarGzWriter(out, "mqcluster-debug")
		return write, done, err
	}
	if !strings.HasSuffix(to, ".tar.gz") {
		return func(name string, text []byte) error {
			return os.WriteFile(filepath.Join(to, name), text, 0o600)
		}, func() error { return nil }, os.MkdirAll(to, 0o700)
	}
	f, err := os.OpenFile(to, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, nil, fmt.Errorf("cannot create the archive (it must not already exist): %w", err)
	}
	write, end := newTarGzWriter(f, strings.TrimSuffix(filepath.Base(to), ".tar.gz"))
	return write, func() error { return errors.Join(end(), f.Close()) }, nil
}

// newTarGzWriter starts a .tar.gz archive on out. write adds a file below dir, and done finishes the archive.
func newTarGzWriter(out io.Writer, dir string) (write func(name string, text []byte) error, done func() error) {
	z := gzip.NewWriter(out)
	archive := tar.NewWriter(z)
	write = func(name string, text []byte) error {
		if err := archive.WriteHeader(&tar.Header{Name: dir + "/" + name, Mode: 0o600, Size: int64(len(text)), ModTime: time.Now()}); err != nil {
			return err
		}
		_, err := archive.Write(text)
		return err
	}
	return write, func() error { return errors.Join(archive.Close(), z.Close()) }
}
