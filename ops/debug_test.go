package ops

import (
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"strings"
	"sync"
	"testing"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// TestDebug: a node of which nothing works has something to say of its process.
func TestDebug(t *testing.T) {
	for what, part := range map[string]string{"goroutines.txt": "TestDebug", "build.txt": "go1", "heap.pprof": "", "cpu.pprof": ""} {
		f, err := new(Operator).Debug(t.Context(), api.DebugRequest{What: what, Seconds: 1})
		if err != nil {
			t.Errorf("%s: %v", what, err)
			continue
		}
		z, err := gzip.NewReader(bytes.NewReader(f.Gzip))
		if err != nil {
			t.Fatal(err)
		}
		text, err := io.ReadAll(z)
		if err != nil || len(text) == 0 || !bytes.Contains(text, []byte(part)) {
			t.Errorf("%s has %d bytes, and not %q: %v", what, len(text), part, err)
		}
	}
	if _, err := new(Operator).Debug(t.Context(), api.DebugRequest{What: "secrets"}); !errors.Is(err, fault.ErrNotFound) {
		t.Errorf("something unknown: %v", err)
	}
	if _, err := new(Operator).Debug(t.Context(), api.DebugRequest{What: "cpu.pprof", Seconds: 3600}); err == nil {
		t.Error("the CPU is watched for an hour")
	}
}

// TestDebugOfManyGoroutines: Go makes the grouped list while the process runs on.
func TestDebugOfManyGoroutines(t *testing.T) {
	var wg sync.WaitGroup
	defer wg.Wait()
	end := make(chan struct{})
	defer close(end)
	for range 2 * maxListedGoroutines {
		wg.Go(func() { <-end })
	}
	var text strings.Builder
	if err := writeDiagnostics(t.Context(), api.DebugRequest{What: "goroutines.txt"}, &text); err != nil {
		t.Fatal(err)
	}
	if n := strings.Count(text.String(), t.Name()); n == 0 || n > 10 {
		t.Errorf("the test's goroutines are named %d times, want them in a few groups", n)
	}
}
