package verify

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/cluster/consensus"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/dutycycle"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/wakeup"
)

// request names an RPC's verification and, in Parts, the key partitions whose records are to be hashed.
type request struct {
	Name  string `json:"name"`
	Parts []int  `json:"parts,omitempty"`
}

// jobResult is a node's response to a poll: the digest of its state, or the record hashes requested after that.
type jobResult struct {
	Done  bool   `json:"done"` // if false, the coordinator polls again
	Error string `json:"error,omitempty"`

	Index   uint64   `json:"index,omitempty"`
	Records uint64   `json:"records,omitempty"`
	Bytes   uint64   `json:"bytes,omitempty"`
	Seconds float64  `json:"seconds,omitempty"`
	Faults  []string `json:"faults,omitempty"`
	Parts   []byte   `json:"parts,omitempty"` // the hashes of the state's partitions, concatenated

	LogDamage string `json:"log_damage,omitempty"`

	Sums []keySum `json:"sums"` // not nil if the last request was for record hashes
}

// keySum is the key and the hash of one stored record.
type keySum struct {
	Key []byte `json:"key"`
	Sum []byte `json:"sum"`
}

const (
	// pollTimeout is how long one poll RPC waits for a job's result.
	pollTimeout = 3 * time.Second
	// jobIdleTimeout ends a job that gets no RPC, because its copy of the state keeps deleted data on disk.
	jobIdleTimeout = time.Minute
	// maxJobs limits the concurrent verifications on a node, because each reads the whole state.
	maxJobs = 2
)

// job is this node's part in one verification: a goroutine that holds a copy of the state and hashes it.
type job struct {
	cancel      context.CancelFunc
	sumRequests chan []int // the partitions whose records to hash
	keepAlive   chan struct{}

	mu     sync.Mutex
	ready  chan struct{} // closed when result is set
	result jobResult
}

// setResult stores a finished result, and wakes the polls that wait for it.
func (j *job) setResult(a jobResult) {
	j.mu.Lock()
	defer j.mu.Unlock()
	a.Done = true
	j.result = a
	close(j.ready)
}

// resetReady makes polls wait for the next result.
func (j *job) resetReady() {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.ready = make(chan struct{})
}

func (j *job) readyChan() chan struct{} {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.ready
}

var errNoVerification = fault.Errorf(fault.NotFound, "the verification has ended: start a new one with mqcluster verify")

// findJob returns the job of the named verification, and keeps it from timing out as idle.
func (svc *Service) findJob(name string) (*job, error) {
	svc.mu.Lock()
	defer svc.mu.Unlock()
	j := svc.jobs[name]
	if j == nil {
		return nil, errNoVerification
	}
	wakeup.Signal(j.keepAlive)
	return j, nil
}

// handleBegin starts a job, which copies the state when this node applies the verification's Raft log command.
func (svc *Service) handleBegin(_ context.Context, r request) (cluster.None, error) {
	svc.mu.Lock()
	defer svc.mu.Unlock()
	if svc.ctx.Err() != nil {
		return cluster.None{}, errNoVerification
	}
	if len(svc.jobs) >= maxJobs {
		return cluster.None{}, fault.Errorf(fault.Conflict, "node %s is already taking part in %d verifications: wait for them to finish", svc.cluster.Node(), maxJobs)
	}
	ctx, cancel := context.WithCancel(svc.ctx)
	j := &job{cancel: cancel, sumRequests: make(chan []int, 1), keepAlive: make(chan struct{}, 1), ready: make(chan struct{})}
	svc.jobs[r.Name] = j
	cut := svc.store.Cut(r.Name)
	svc.wg.Go(func() {
		defer func() {
			cancel()
			svc.mu.Lock()
			delete(svc.jobs, r.Name)
			svc.mu.Unlock()
		}()
		if err := errors.Join(svc.runJob(ctx, j, cut), cut.Close()); err != nil {
			svc.log.Warn("failed to close the state copy used for verification", "err", err)
		}
	})
	return cluster.None{}, nil
}

// runJob waits for the point-in-time copy of the state, hashes it, checks the files on disk, and serves
// requests for record hashes until it is cancelled or idle. It returns only the error from closing the copy.
func (svc *Service) runJob(ctx context.Context, j *job, cut *fsm.Cut) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	idle := time.AfterFunc(jobIdleTimeout, cancel)
	defer idle.Stop()
	touch := func() {
		select {
		case <-j.keepAlive:
			idle.Reset(jobIdleTimeout)
		default:
		}
	}
	waitCtx, done := context.WithTimeout(ctx, copyTimeout)
	state, err := cut.Wait(waitCtx)
	done()
	if err != nil {
		j.setResult(jobResult{Error: "the node did not reach the Raft log entry in time: it is lagging, or it received the state from a snapshot; run mqcluster verify again"})
		j.awaitSumRequest(ctx, touch)
		return nil
	}
	p := dutycycle.New(ctx, touch)
	began := time.Now()
	d, err := state.Digest(p.Step)
	if err == nil {
		err = svc.store.CheckTables(p.PauseIfDue)
	}
	var logDamage string
	if err == nil {
		logDamage, err = svc.checkLog(ctx, p)
	}
	if err != nil {
		j.setResult(jobResult{Error: err.Error()})
	} else {
		a := jobResult{Index: d.Index, Records: d.Records, Bytes: d.Bytes, Seconds: time.Since(began).Seconds(), Faults: d.Faults}
		a.LogDamage = logDamage
		for _, s := range d.Parts {
			a.Parts = append(a.Parts, s[:]...)
		}
		j.setResult(a)
	}
	for {
		parts, more := j.awaitSumRequest(ctx, touch)
		if !more {
			return state.Close()
		}
		a := jobResult{Sums: []keySum{}}
		err := state.Sums(dutycycle.New(ctx, touch).Step, parts, func(k []byte, s fsm.Sum) error {
			a.Sums = append(a.Sums, keySum{append([]byte(nil), k...), s[:]})
			return nil
		})
		if err != nil {
			a = jobResult{Error: err.Error()}
		}
		j.setResult(a)
	}
}

// checkLog reads the Raft log, and describes the damage that the node is repairing, if any.
func (svc *Service) checkLog(ctx context.Context, p *dutycycle.Throttle) (damage string, err error) {
	err = svc.raftLog.CheckLog(ctx, func(int) error { return p.PauseIfDue() })
	if errors.Is(err, consensus.ErrDamaged) {
		return err.Error(), nil
	}
	return "", err
}

// awaitSumRequest returns the next partitions to hash, or false when ctx ends. It calls touch every second.
func (j *job) awaitSumRequest(ctx context.Context, touch func()) (parts []int, more bool) {
	tick := time.Tick(time.Second)
	for {
		select {
		case <-ctx.Done():
			return nil, false
		case parts := <-j.sumRequests:
			return parts, true
		case <-tick:
			touch()
		}
	}
}

// handlePoll returns the job's result, or one without Done if there is none within pollTimeout.
func (svc *Service) handlePoll(ctx context.Context, r request) (jobResult, error) {
	j, err := svc.findJob(r.Name)
	if err != nil {
		return jobResult{}, err
	}
	select {
	case <-j.readyChan():
		j.mu.Lock()
		defer j.mu.Unlock()
		return j.result, nil
	case <-time.After(pollTimeout):
		return jobResult{}, nil
	case <-svc.ctx.Done():
		return jobResult{}, errNoVerification
	case <-ctx.Done():
		return jobResult{}, ctx.Err()
	}
}

// handleSums makes the job hash each record in r.Parts. The coordinator fetches the result by polling.
func (svc *Service) handleSums(_ context.Context, r request) (cluster.None, error) {
	j, err := svc.findJob(r.Name)
	if err != nil {
		return cluster.None{}, err
	}
	j.resetReady()
	select {
	case j.sumRequests <- r.Parts:
		return cluster.None{}, nil
	default:
		return cluster.None{}, fault.Errorf(fault.Conflict, "the verification is busy: start a new one with mqcluster verify")
	}
}

// handleEnd cancels the job of a verification, if it still exists.
func (svc *Service) handleEnd(_ context.Context, r request) (cluster.None, error) {
	j, err := svc.findJob(r.Name)
	if err == nil {
		j.cancel()
	}
	return cluster.None{}, nil
}
