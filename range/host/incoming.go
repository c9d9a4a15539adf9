package host

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"runtime"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background/pacing"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/raftgroup"
	"github.com/hawser-kv/hawser/range/snapshot"
)

// IncomingSnapshot takes a snapshot that another node sends: Take for each chunk, then
// Received; or Abort. It belongs to one goroutine at a time.
type IncomingSnapshot struct {
	// Superseded is called, on any goroutine and perhaps repeatedly, when a leader of a later term
	// is heard, or the range is merged away, before this one has ended. Its carrier should then Abort it. It must
	// not block. Who carries it may replace it before the first Take.
	Superseded func()
	// SortBytes, if the carrier sets it, replaces that of snapshot.Incoming.
	SortBytes int
	// PrefersPatch, if the carrier sets it, has the snapshot written as a patch even if the disk has space for a whole copy.
	PrefersPatch bool

	s  *Snapshots
	in *snapshot.Incoming
	// breaks keep the others of the node from waiting for it.
	breaks *pacing.Pacer
	// urgent: a quorum waits for it, so it takes no breaks.
	urgent bool
	// catchingUp is SnapshotConfig.CatchingUp as of its start.
	catchingUp bool
	// reserved: its range has no other snapshot here.
	reserved bool
	// overtakes, unless nil, has the keys that stale replicas may lose to it. It reserves its span only then.
	overtakes *rangepb.Span
	// checked: the tombstones were checked with the snapshot's epoch.
	checked bool
	// admitted: it has claimed its disk space. patches: it is written as a patch.
	admitted, patches bool
	// endPatch, unless nil, lets compactions go on.
	endPatch func()
	done     func(error)
}

// reservation is what other goroutines may know of an IncomingSnapshot that was accepted.
type reservation struct {
	of         *IncomingSnapshot // only to compare
	span       *rangepb.Span     // nil until it is reserved
	term       uint64
	superseded func()
}

var errNotErased = errors.New("host: an earlier replica of the range is not erased yet")

// Take begins to take a snapshot.
func (s *Snapshots) Take() (*IncomingSnapshot, error) {
	in, err := s.newIncoming()
	if err != nil {
		return nil, err
	}
	i := &IncomingSnapshot{s: s, in: in, breaks: s.cfg.Engine.Breaks(), catchingUp: s.cfg.CatchingUp(), Superseded: func() {}}
	in.Rest, in.ClipAt = i.rest, s.h.overtaking.clipAt
	return i, nil
}

// Expedite says that a quorum of the group waits for the snapshot.
func (i *IncomingSnapshot) Expedite() { i.urgent = true }

// rest gives way to the engine's backlog and to the node's clients, unless the snapshot is urgent.
func (i *IncomingSnapshot) rest() {
	if i.urgent {
		return
	}
	i.s.cfg.Engine.YieldToPressure()
	if i.catchingUp {
		runtime.Gosched() // its replicas may vote already
	} else {
		i.breaks.Rest()
	}
}

// newIncoming makes a directory for the tables of one ingest.
func (s *Snapshots) newIncoming() (*snapshot.Incoming, error) {
	s.mu.Lock()
	s.mu.last++
	name := fmt.Sprintf("%06d", s.mu.last)
	s.mu.Unlock()
	e := s.cfg.Engine
	return snapshot.NewIncoming(e.DB, e.Options, e, e.Options.FS.PathJoin(e.SnapshotDir(), name))
}

// Take takes the next chunk. After an error nothing more is taken: see Abort.
func (i *IncomingSnapshot) Take(chunk []byte) error {
	i.breaks.Begin()
	defer i.rest()
	if err := i.in.Take(chunk); err != nil {
		if i.patches && engine.IsDamage(err) { // it has read the local replica
			i.s.h.damaged(i.in.Header().Group, err)
		}
		return err
	}
	h := i.in.Header()
	// The meta group has no span, and raft takes one snapshot at a time.
	if h.HasData && !i.checked {
		if err := i.check(h); err != nil {
			return err
		}
	}
	return i.checkRoom(h, i.in.DiskBytes())
}

// check decides whether a range's snapshot is wanted and fits, as far as that is known yet.
func (i *IncomingSnapshot) check(h *snapshot.Header) error {
	if !i.reserved {
		if err := i.accept(h); err != nil || !i.reserved && i.overtakes == nil {
			return err
		}
	}
	i.checked = h.Epoch != 0
	if err := snapshot.CheckTombstones(i.s.h.cfg.DB, h); err != nil {
		return err
	}
	// The installation would fail for a pending deletion, but only after the whole transfer.
	if i.s.hurryDeletions(h.Group, h.Span) {
		return snapshot.ErrPending
	}
	if i.admitted {
		return nil
	}
	i.admitted = true
	return i.admit(h)
}

// hurryDeletions has the pending deletions in a span and in a group's replica written out at full
// speed, and reports whether there are any.
func (s *Snapshots) hurryDeletions(group uint64, span rangepb.Span) bool {
	pending := s.h.cfg.MVCC.PendingIn(span.Start, span.End)
	if d := s.h.Readers.Known(group); d != nil {
		pending = append(pending, s.h.cfg.MVCC.PendingIn(d.Start, d.End)...)
	}
	for _, p := range pending {
		s.h.awaitDeletions(p.Revision)
	}
	return len(pending) > 0
}

// isReceiving reports whether a snapshot of a group is arriving.
func (s *Snapshots) isReceiving(group uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, ok := s.mu.receiving[group]
	return ok
}

// supersede ends a transfer of the range by a leader before the term. Raft would discard that snapshot, and
// its sender may be silent or slow.
func (s *Snapshots) supersede(group, term uint64) {
	s.mu.Lock()
	earlier, ok := s.mu.receiving[group]
	s.mu.Unlock()
	if ok && earlier.term < term {
		earlier.superseded()
	}
}

// supersedeWider ends the transfer of another range that has reserved the first key of a snapshot.
// That one predates the split, and its next attempt is clipped.
func (s *Snapshots) supersedeWider(h *snapshot.Header) {
	var wider uint64
	s.mu.Lock()
	for group, r := range s.mu.receiving { // in any order: reservations are disjoint
		if group != h.Group && r.span != nil && r.span.Contains(h.Span.Start) {
			wider = group
		}
	}
	s.mu.Unlock()
	s.supersede(wider, math.MaxUint64)
}

// accept lets the snapshot overtake the stale replicas in its span, or else reserves it. It does
// neither while it needs the snapshot's epoch.
func (i *IncomingSnapshot) accept(h *snapshot.Header) error {
	o := i.s.h.overtaking
	_, stale := o.stale(h)
	switch {
	case stale != nil && h.Epoch == 0:
		return nil
	case stale == nil || !o.admits(h, stale, i.urgent):
		return i.reserve(h)
	}
	i.overtakes = &rangepb.Span{End: stale.End}
	i.s.h.Nudge(stale.RangeId) // it may yet catch up
	i.s.supersede(h.Group, h.Message.GetTerm())
	i.register(h, nil)
	return nil
}

// register lets other goroutines supersede the snapshot. reserved may be nil.
func (i *IncomingSnapshot) register(h *snapshot.Header, reserved *rangepb.Span) {
	i.s.mu.Lock()
	defer i.s.mu.Unlock()
	i.s.mu.receiving[h.Group] = reservation{i, reserved, h.Message.GetTerm(), i.Superseded}
}

// reserve keeps the snapshot's span. One that is wider than its replica waits for its
// descriptor, whose epoch tells a merge from an old split. One that finds an earlier leader's
// in its way ends that, and is rejected this time.
func (i *IncomingSnapshot) reserve(h *snapshot.Header) error {
	// Otherwise the snapshots of its successor could keep a removed replica from being erased.
	if i.s.h.Readers.Retired(h.Group) {
		return errNotErased
	}
	i.s.supersede(h.Group, h.Message.GetTerm())
	merges := i.s.h.merges
	if merges.wider(h) {
		if h.Epoch == 0 {
			return nil
		}
		if i.in.Absorbs = merges.absorbedBy(h); i.in.Absorbs != 0 && !merges.Stop(h.Group, i.in.Absorbs) {
			return fmt.Errorf("%w: range %d is being stopped", snapshot.ErrOverlap, i.in.Absorbs)
		}
	}
	if err := i.s.spans.Reserve(h.Group, h.Span, i.in.Absorbs); err != nil {
		var held *snapshot.HeldError
		switch {
		case !errors.As(err, &held), i.s.h.Readers.Retired(held.RangeID):
		case i.s.h.Damaged.Has(held.RangeID):
			// A group that has a replica here waits for no split: the snapshot is an old one.
			if i.s.h.Readers.Known(h.Group) == nil {
				i.s.h.Readers.Lose(h.Group)
			}
		default:
			// It may have been down when the range was split, and sleep since.
			i.s.h.Nudge(held.RangeID)
		}
		return err
	}
	i.reserved = true
	i.register(h, new(h.Span))
	return merges.admit(h.Group)
}

// Received says that there are no more chunks. done is called once: with nil when the
// snapshot is installed, or its replica has no use for it, else with the reason why not.
// It must not block.
func (i *IncomingSnapshot) Received(done func(error)) {
	i.done = done
	i.in.SortBytes = cmp.Or(i.SortBytes, i.in.SortBytes)
	if !i.in.Done() {
		i.end(fmt.Errorf("%w: it ends too early", snapshot.ErrStream))
		return
	}
	if i.overtakes != nil {
		i.s.h.overtaking.proceed(i, 0)
		return
	}
	i.deliver()
}

// deliver gives the snapshot to raft, unless its replica is being stopped.
func (i *IncomingSnapshot) deliver() {
	h := i.in.Header()
	s := i.s
	s.mu.Lock()
	if s.mu.replacing[h.Group] {
		s.mu.Unlock()
		i.end(errReplacing)
		return
	}
	s.mu.last++
	m := h.Message
	m.Snapshot.Data = fmt.Appendf(nil, "received %d", s.mu.last)
	s.mu.received[string(m.Snapshot.Data)] = i
	s.mu.Unlock()
	s.h.Receive(h.Group, m.GetTo(), raftgroup.Received{Message: m, Unwanted: func(why error) {
		s.take(m.Snapshot.Data)
		s.cfg.Background(func() { i.end(why) })
	}})
}

// Abort gives it up.
func (i *IncomingSnapshot) Abort() {
	i.s.mu.Lock()
	if h := i.in.Header(); h != nil && i.s.mu.receiving[h.Group].of == i {
		delete(i.s.mu.receiving, h.Group)
	}
	i.s.mu.Unlock()
	if i.reserved {
		i.s.spans.Release(i.in.Header().Group)
		i.reserved = false
	}
	if err := i.in.Discard(); err != nil {
		i.s.h.log.Warn("failed to remove a partially received snapshot", zap.Error(err))
	}
	i.releaseRoom()
}

// end removes what is left of a snapshot that was received, and says what became of it.
func (i *IncomingSnapshot) end(err error) {
	i.Abort()
	i.done(err)
}
