// Package stages records where the time of a request goes, for metrics and the log of slow requests.
package stages

import (
	"context"
	"sync"
	"time"
)

// The code in stages*.go records where the time of a request goes, for the slow-request log and traces.
//
// A Stopwatch travels with its request. The request is in at most one stage at a
// time, so a request that times out shows the stage in which it was stuck. Whoever creates one
// supplies its clock; the state machines that advance it have none. Nothing may base a decision
// about a request on its stopwatch.
//
// All methods of a Stopwatch are safe for concurrent use, and do nothing on nil.

// Stage is a part of a request's life. The numbers are sent between nodes and keep their meaning.
type Stage uint8

const (
	// none is the time outside all stages.
	none Stage = iota
	// StageQueue is the wait for admission, a leader, latches, memory or a retry.
	StageQueue
	// StageGrant is the wait for the sequencer to give a write its revision, or to answer a read's query.
	StageGrant
	// StageReplication is the wait for a Raft log to commit the request.
	StageReplication
	// StageApply is the wait for committed entries to become visible.
	StageApply
	// StageRead is the evaluation of a request on stored data.
	StageRead
	// StageForward is the wait for another node, less the stages that it reported.
	StageForward

	count
)

// Stages lists the stages.
var Stages = [...]Stage{StageQueue, StageGrant, StageReplication, StageApply, StageRead, StageForward}

func (s Stage) String() string {
	return [count]string{"none", "queue", "grant", "replication", "apply", "read", "forward"}[s]
}

// Clock returns the monotonic time since a fixed moment. All records of a node share one.
type Clock func() time.Duration

// Interval is one stay in a stage, in the time of the record's clock.
type Interval struct {
	Stage      Stage
	Start, End time.Duration
	// Node is where the stage ran, or the destination of StageForward. It is 0 for this node.
	Node uint64
}

// maxIntervals bounds the intervals of a request that retries many times.
const maxIntervals = 64

// Stopwatch is the time that one request has spent in each stage.
type Stopwatch struct {
	clock Clock

	mu sync.Mutex
	// The request has been in stage open since then.
	open  Stage
	since time.Duration
	spent [count]time.Duration
	// node is the last one that the request was forwarded to.
	node uint64
	// intervals is nil unless the request is traced.
	intervals *[]Interval
}

// NewStopwatch returns an empty record, or nil if there is no clock.
func NewStopwatch(clock Clock) *Stopwatch {
	if clock == nil {
		return nil
	}
	return &Stopwatch{clock: clock}
}

type contextKey struct{}

// carrier is a context and its record in one allocation.
type carrier struct {
	context.Context
	record Stopwatch
}

func (c *carrier) Value(key any) any {
	if _, ok := key.(contextKey); ok {
		return &c.record
	}
	return c.Context.Value(key)
}

// WithStopwatch returns a context that carries a new record.
func WithStopwatch(ctx context.Context, clock Clock) (context.Context, *Stopwatch) {
	c := &carrier{Context: ctx, record: Stopwatch{clock: clock}}
	return c, &c.record
}

// StopwatchFrom returns the record of a context, or nil.
func StopwatchFrom(ctx context.Context) *Stopwatch {
	r, _ := ctx.Value(contextKey{}).(*Stopwatch)
	return r
}

// KeepIntervals makes the record keep each stay in a stage from now on, for a trace.
func (r *Stopwatch) KeepIntervals() {
	if r == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.intervals = new([]Interval)
}

// Add counts a wait of d that has just ended, and that the caller has measured outside all stages.
func (r *Stopwatch) Add(s Stage, d time.Duration) {
	if r == nil || d <= 0 {
		return
	}
	now := r.clock()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.count(Interval{Stage: s, Start: now - d, End: now})
}

// Enter ends the current stage and begins s.
func (r *Stopwatch) Enter(s Stage) {
	var now Stamp
	r.EnterAt(s, &now)
}

// Leave ends the current stage.
func (r *Stopwatch) Leave() { r.Enter(none) }

// LeaveAt is Leave at the time of a stamp.
func (r *Stopwatch) LeaveAt(t *Stamp) { r.EnterAt(none, t) }

// Stamp is one reading of the clock for a batch of requests. The zero value is read on first use.
type Stamp struct {
	at   time.Duration
	read bool
}

// Read sets the stamp from the record's clock, unless it is set.
func (t *Stamp) Read(r *Stopwatch) {
	if r != nil && !t.read {
		t.at, t.read = r.clock(), true
	}
}

// EnterAt is Enter at the time of a stamp.
func (r *Stopwatch) EnterAt(s Stage, t *Stamp) {
	if r == nil {
		return
	}
	r.mu.Lock()
	if r.open != s {
		t.Read(r)
		r.enter(s, t.at)
	}
	r.mu.Unlock()
}

func (r *Stopwatch) enter(s Stage, at time.Duration) {
	at = max(at, r.since) // a batch's stamp may be older than the request
	if r.open != none {
		in := Interval{Stage: r.open, Start: r.since, End: at}
		if r.open == StageForward {
			in.Node = r.node
		}
		r.count(in)
	}
	r.open, r.since = s, at
}

func (r *Stopwatch) count(in Interval) {
	r.spent[in.Stage] += in.End - in.Start
	if r.intervals != nil && len(*r.intervals) < maxIntervals {
		*r.intervals = append(*r.intervals, in)
	}
}

// Summary is a record at the end of its request.
type Summary struct {
	// Node is the last node that the request was forwarded to, or 0.
	Node uint64
	// Intervals is empty without KeepIntervals. The stages of another node lie inside a StageForward.
	Intervals []Interval

	spent [count]time.Duration
}

// Spent returns the time in a stage, on all nodes.
func (s *Summary) Spent(stage Stage) time.Duration { return s.spent[stage] }

// Finish ends the current stage and returns the result.
func (r *Stopwatch) Finish() Summary {
	if r == nil {
		return Summary{}
	}
	r.Leave()
	r.mu.Lock()
	defer r.mu.Unlock()
	s := Summary{Node: r.node, spent: r.spent}
	if r.intervals != nil {
		s.Intervals = *r.intervals // only ever appended to
	}
	return s
}
