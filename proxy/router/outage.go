package router

import (
	"cmp"
	"container/list"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/admission"
)

// An election timeout has outageTicks ticks. Ticks are counted, not time, so that a pause of this
// process blames no range.
const (
	probeTicks  = 2
	outageTicks = 4
)

// outages finds the ranges that do not serve this node, so that their requests can wait without
// holding anything (waiting.go).
//
//	serving ──probeTicks without success──► probed ──outageTicks──► outage
//	   ▲                                      │                       │
//	   └────────── a request or the probe succeeds ───────────────────┘
//
// An outage is probed only while requests ask for the range. It is remembered in between.
type outages struct {
	r *Router
	// count is the number of outages. While it is zero, requests skip the lookup.
	count atomic.Int32

	mu      sync.Mutex
	states  map[serviceID]*serviceState
	ticking bool
	// waitingOf is the memory of the requests that wait for outages to end, by principal.
	waitingOf admission.Ledger[string]
}

// serviceID names the writes and latches of a range, or its reads. They fail separately: a range
// without a quorum serves the revisions that a replica has resolved.
type serviceID struct {
	rangeID uint64
	reads   bool
}

func (a serviceID) compare(b serviceID) int {
	if c := cmp.Compare(a.rangeID, b.rangeID); c != 0 || a.reads == b.reads {
		return c
	}
	if a.reads {
		return 1
	}
	return -1
}

// serviceState exists while something waits for the service. It is guarded by outages.mu.
type serviceState struct {
	id serviceID
	// revision is what the first waiting read needed. Later reads do not raise it.
	revision int64
	// calls are the unanswered writes and latches, and heldBytes their size.
	calls     int
	heldBytes int64
	// latches end the transactions whose latch request is among the calls.
	latches list.List
	// silence counts the ticks since the last success.
	silence int
	// wanted: a request has failed or waited since the last success, or in an outage since the last tick.
	wanted, out bool
	// probe numbers the probes, and probing says that the newest is in flight or about to be repeated.
	probe   int
	probing bool
	// recoveries counts the outages that have ended. waiting has the *task of each request that waits for that.
	recoveries   atomic.Int64
	waiting      list.List
	waitingBytes int64
}

func (t *outages) stateLocked(id serviceID) *serviceState {
	s := t.states[id]
	if s == nil {
		if t.states == nil {
			t.states = make(map[serviceID]*serviceState)
		}
		s = &serviceState{id: id}
		t.states[id] = s
	}
	t.armLocked()
	return s
}

func (t *outages) armLocked() {
	if !t.ticking {
		t.ticking = true
		t.r.cfg.After(t.r.cfg.ElectionTimeout/outageTicks, t.tick)
	}
}

// leaderCall is a write or a latch request that a range has not answered.
type leaderCall struct {
	state *serviceState
	bytes int64
	latch *list.Element
}

// begin records a call to the leader of a range. abort, unless nil, is called if the range is found
// to be unavailable before the call ends.
func (t *outages) begin(rangeID uint64, bytes int64, abort func()) leaderCall {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.stateLocked(serviceID{rangeID: rangeID})
	s.calls, s.heldBytes = s.calls+1, s.heldBytes+bytes
	c := leaderCall{state: s, bytes: bytes}
	if abort != nil {
		c.latch = s.latches.PushBack(abort)
	}
	return c
}

// affects reports whether a range's reads or writes have an outage.
func (t *outages) affects(rangeID uint64) bool {
	newest := []rangepb.Piece{{RangeID: rangeID, Resolve: Newest}}
	return t.count.Load() > 0 && (t.find(newest, true, 0) != nil || t.find(newest, false, 0) != nil)
}

// refusesLatches reports whether the range's leader has an outage.
func (t *outages) refusesLatches(rangeID uint64) bool {
	return t.count.Load() > 0 && t.find([]rangepb.Piece{{RangeID: rangeID}}, false, 0) != nil
}

// end takes the error of a call's answer.
func (t *outages) end(c leaderCall, err error) {
	s := c.state
	t.mu.Lock()
	s.calls, s.heldBytes = s.calls-1, s.heldBytes-c.bytes
	if c.latch != nil {
		s.latches.Remove(c.latch)
	}
	var resumed []*task
	if unserved(err) {
		s.wanted = true
	} else {
		resumed = t.servesLocked(s)
	}
	t.mu.Unlock()
	wakeAll(resumed)
}

// unserved reports whether an error may come from a range that is unavailable. Any other is the
// range's answer, which clients must get. Stale without a descriptor may mean that no replica exists:
// the new range of a split has none for as long as the old one lacks a quorum (R11).
func unserved(err error) bool {
	re, ok := errors.AsType[*rangepb.Error](err)
	switch {
	case !ok:
		return false
	case re.Kind == rangepb.Stale:
		return len(re.Descriptors) == 0
	}
	return passes(err) || re.Kind == rangepb.Unknown || re.Kind == rangepb.Busy
}

// awaits records that a read waits for a piece. If it is overdue, an outage extends down to its revision.
func (t *outages) awaits(p *rangepb.Piece, overdue bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch s := t.stateLocked(serviceID{p.RangeID, true}); {
	case !s.wanted && !s.out:
		s.wanted, s.revision = true, p.Resolve
	case s.out && overdue && p.Resolve < s.revision:
		s.wanted, s.revision, s.probing = true, p.Resolve, false
	}
}

// servesLocked records a success, and returns the requests to wake.
func (t *outages) servesLocked(s *serviceState) []*task {
	s.silence, s.wanted, s.probing = 0, false, false
	if !s.out {
		return nil
	}
	s.out = false
	t.count.Add(-1)
	t.armLocked()
	s.recoveries.Add(1)
	return valuesOf[*task](&s.waiting)
}

// ofWrite returns an outage that a write to the spans would meet, or nil.
func (t *outages) ofWrite(dir *Directory, spans []mvcc.Access, bytes int64) *outage {
	if t.count.Load() == 0 || dir == nil {
		return nil
	}
	return t.find(dir.Pieces(spans), false, bytes)
}

// ofRead returns an outage that keeps a piece from resolving its revision, or nil.
func (t *outages) ofRead(pieces []rangepb.Piece, spans []mvcc.Access) *outage {
	if t.count.Load() == 0 {
		return nil
	}
	var bytes int64
	for _, s := range spans {
		bytes += int64(len(s.Start) + len(s.End))
	}
	return t.find(pieces, true, bytes)
}

func (t *outages) find(pieces []rangepb.Piece, reads bool, bytes int64) *outage {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, p := range pieces {
		if s := t.states[serviceID{p.RangeID, reads}]; s != nil && s.out && p.Resolve >= s.revision {
			s.wanted = true
			t.armLocked()
			return &outage{state: s, bytes: bytes, current: s.probing}
		}
	}
	return nil
}

// heldBytes returns the size of the writes that unavailable ranges have not answered.
func (t *outages) heldBytes() (bytes int64) {
	if t.count.Load() == 0 {
		return 0
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, s := range t.states { // in any order: summed
		if s.out {
			bytes += s.heldBytes
		}
	}
	return bytes
}

func (t *outages) tick() {
	var work []func()
	t.mu.Lock()
	t.ticking = false
	for _, id := range slices.SortedFunc(maps.Keys(t.states), serviceID.compare) {
		if !t.r.isStopped() {
			work = t.ageLocked(t.states[id], work)
		}
	}
	t.mu.Unlock()
	for _, f := range work {
		f()
	}
}

// ageLocked passes one tick for a service, and appends what to do without the lock.
func (t *outages) ageLocked(s *serviceState, work []func()) []func() {
	switch {
	case !s.out && !s.wanted && s.calls == 0:
		delete(t.states, s.id)
		return work
	case s.out && !s.wanted && s.waiting.Len()+s.latches.Len() == 0:
		s.probing = false
		return work
	}
	t.armLocked()
	if s.silence++; s.silence >= outageTicks && !s.out {
		s.out = true
		t.count.Add(1)
	}
	if s.out {
		s.wanted = false
		work = append(work, valuesOf[func()](&s.latches)...)
		if s.id.reads && s.silence%outageTicks == 0 {
			work = append(work, func() { t.r.cfg.Ranges.Nudge(s.id.rangeID) })
		}
	}
	// A probe may be stuck at a node that no longer leads the range, or no longer holds it.
	if s.silence >= probeTicks && (!s.probing || s.silence%outageTicks == probeTicks) {
		work = append(work, t.newProbeLocked(s).send)
	}
	return work
}
