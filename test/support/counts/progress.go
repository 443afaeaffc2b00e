package main

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
)

// progressInterval is the longest time for which a run prints nothing.
const progressInterval = 15 * time.Second

// progress prints a line for each package that ends, and says what is running when none has ended for a while.
type progress struct {
	w     io.Writer
	total int // packages
	start time.Time

	mu      sync.Mutex
	timer   *time.Timer // nil after stop
	done    int
	running map[string]int // how many tests of each running package have ended
	cached  map[string]bool
}

func startProgress(w io.Writer, total int) *progress {
	p := &progress{w: w, total: total, start: time.Now(), running: map[string]int{}, cached: map[string]bool{}}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.timer = time.AfterFunc(progressInterval, p.printRunning)
	return p
}

func (p *progress) stop() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.timer.Stop()
	p.timer = nil
}

func (p *progress) take(e event) {
	p.mu.Lock()
	defer p.mu.Unlock()
	pkg := strings.TrimPrefix(e.Package, module)
	ended := e.Action == "pass" || e.Action == "fail" || e.Action == "skip"
	switch {
	case e.Action == "start":
		p.running[pkg] = 0
	case e.Test == "" && strings.HasPrefix(e.Output, "ok ") && strings.Contains(e.Output, "\t(cached)"):
		p.cached[pkg] = true
	case ended && e.Test == "":
		delete(p.running, pkg)
		p.done++
		took := fmt.Sprintf("%.1f s", e.Elapsed)
		if p.cached[pkg] {
			took = "cached"
		}
		p.printf("%s %s (%s)", e.Action, pkg, took)
	case ended && !strings.Contains(e.Test, "/"):
		p.running[pkg]++
		if e.Action == "fail" {
			p.printf("fail %s %s", pkg, e.Test)
		}
	}
}

func (p *progress) printRunning() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.timer == nil {
		return
	}
	var running []string
	for _, pkg := range slices.Sorted(maps.Keys(p.running)) {
		running = append(running, fmt.Sprintf("%s (%d tests done)", pkg, p.running[pkg]))
	}
	if len(running) == 0 {
		p.printf("compiling")
		return
	}
	p.printf("running %s", strings.Join(running, ", "))
}

// printf needs mu.
func (p *progress) printf(format string, args ...any) {
	seconds := int(time.Since(p.start).Seconds())
	fmt.Fprintf(p.w, "[%d:%02d %d/%d] %s\n", seconds/60, seconds%60, p.done, p.total, fmt.Sprintf(format, args...))
	p.timer.Reset(progressInterval)
}
