package ops

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"errors"
	"io"
	"runtime"
	"runtime/debug"
	"runtime/pprof"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/internal/backoff"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// Debug returns a gzipped profile or dump. It uses only the Go runtime, because the node itself may be hung.
func (op *Operator) Debug(ctx context.Context, r api.DebugRequest) (api.DebugFile, error) {
	var out bytes.Buffer
	z := gzip.NewWriter(&out)
	err := errors.Join(writeDiagnostics(ctx, r, z), z.Close())
	return api.DebugFile{Gzip: out.Bytes()}, err
}

func writeDiagnostics(ctx context.Context, r api.DebugRequest, w io.Writer) error {
	switch r.What {
	case "goroutines.txt":
		return writeGoroutines(w)
	case "heap.pprof":
		return pprof.Lookup("heap").WriteTo(w, 0)
	case "cpu.pprof":
		return writeCPUProfile(ctx, r.Seconds, w)
	case "build.txt":
		info, _ := debug.ReadBuildInfo()
		_, err := io.WriteString(w, info.String())
		return err
	}
	return fault.Errorf(fault.NotFound, "there is no diagnostics file %.40q: request goroutines.txt, build.txt, heap.pprof or cpu.pprof", r.What)
}

// Above maxListedGoroutines, a dump groups goroutines by stack. Listing each one stops the process, for
// seconds with 15,000 clients, so the node would lose leadership and the load balancer would drop its clients.
const maxListedGoroutines = 1000

func writeGoroutines(w io.Writer) error {
	const grouped, each = 1, 2 // pprof's debug levels: grouped by stack, or each with its waiting time
	if runtime.NumGoroutine() > maxListedGoroutines {
		return pprof.Lookup("goroutine").WriteTo(w, grouped)
	}
	return pprof.Lookup("goroutine").WriteTo(w, each)
}

func writeCPUProfile(ctx context.Context, seconds int, w io.Writer) error {
	const maxSeconds = 60
	if seconds < 0 || seconds > maxSeconds {
		return fault.Errorf(fault.Invalid, "cannot profile the CPU for %d s: choose 1 to %d", seconds, maxSeconds)
	}
	seconds = cmp.Or(seconds, 5)
	if err := pprof.StartCPUProfile(w); err != nil {
		return fault.Errorf(fault.Conflict, "another CPU profile is in progress: try again in a minute")
	}
	defer pprof.StopCPUProfile()
	backoff.Sleep(ctx, time.Duration(seconds)*time.Second)
	return ctx.Err()
}
