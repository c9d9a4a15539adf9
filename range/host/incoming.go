package host

import (
	"errors"
	"fmt"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/raftgroup"
	"github.com/hawser-kv/hawser/range/snapshot"
	"github.com/hawser-kv/hawser/range/store"
)

// IncomingSnapshot takes a snapshot that another node sends: Take for each chunk, then
// Received; or Abort. It belongs to one goroutine at a time.
type IncomingSnapshot struct {
	// Superseded is called, on any goroutine and perhaps repeatedly, when a leader of a later term
	// is heard, or the range is merged away, before this one has ended. Its carrier should then Abort it. It must
	// not block. Who carries it may set it before the first Take.
	Superseded func()

	s  *Snapshots
	in *snapshot.Incoming
	// breaks keep the others of the node from waiting for it.
	breaks *engine.Breaks
	// urgent: a quorum waits for it, so it takes no breaks.
	urgent bool
	// reserved: its range has no other snapshot here.
	reserved bool
	// checked: the tombstones were checked with the snapshot's epoch.
	checked bool
	done    func(error)
}

// reservation is what other goroutines may know of an IncomingSnapshot that has reserved its span.
type reservation struct {
	term       uint64
	superseded func()
}

var (
	errNoSnapshots = errors.New("host: this node takes no snapshots")
	errNotErased   = errors.New("host: an earlier replica of the range is not erased yet")
)

// Take begins to take a snapshot.
func (s *Snapshots) Take() (*IncomingSnapshot, error) {
	if s.cfg == nil {
		return nil, errNoSnapshots
	}
	if s.h.Store.LowSpace() {
		return nil, store.ErrNoSpace
	}
	in, err := s.newIncoming()
	if err != nil {
		return nil, err
	}
	i := &IncomingSnapshot{s: s, in: in, breaks: s.cfg.Engine.Breaks()}
	in.Rest = i.rest
	return i, nil
}

// Expedite says that a quorum of the group waits for the snapshot.
func (i *IncomingSnapshot) Expedite() { i.urgent = true }

func (i *IncomingSnapshot) rest() {
	if !i.urgent {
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
		return err
	}
	h := i.in.Header()
	if h != nil && !i.s.h.Store.TakesSnapshot(!h.HasData || i.s.h.Readers.Known(h.Group) != nil) {
		return store.ErrNoSpace
	}
	// The meta group has no span, and raft takes one snapshot at a time.
	if h == nil || !h.HasData || i.checked {
		return nil
	}
	if !i.reserved {
		if err := i.reserve(h); err != nil || !i.reserved {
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
	return nil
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

// supersede ends a transfer of the range by a leader before the term. Raft would discard that snapshot, and
// its sender may be silent or slow.
func (s *Snapshots) supersede(group, term uint64) {
	s.mu.Lock()
	earlier, ok := s.mu.receiving[group]
	s.mu.Unlock()
	if ok && earlier.term < term && earlier.superseded != nil {
		earlier.superseded()
	}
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
	if err := i.s.spans.ReserveAbsorbing(h.Group, h.Span, i.in.Absorbs); err != nil {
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
	i.s.mu.Lock()
	i.s.mu.receiving[h.Group] = reservation{h.Message.GetTerm(), i.Superseded}
	i.s.mu.Unlock()
	return merges.admit(h.Group)
}

// Received says that there are no more chunks. done is called once: with nil when the
// snapshot is installed, or its replica has no use for it, else with the reason why not.
// It must not block.
func (i *IncomingSnapshot) Received(done func(error)) {
	i.done = done
	if !i.in.Done() {
		i.end(fmt.Errorf("%w: it ends too early", snapshot.ErrStream))
		return
	}
	h := i.in.Header()
	s := i.s
	s.mu.Lock()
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
	if i.reserved {
		i.s.mu.Lock()
		delete(i.s.mu.receiving, i.in.Header().Group)
		i.s.mu.Unlock()
		i.s.spans.Release(i.in.Header().Group)
		i.reserved = false
	}
	if err := i.in.Discard(); err != nil {
		i.s.h.log.Warn("failed to remove a partially received snapshot", zap.Error(err))
	}
}

// end removes what is left of a snapshot that was received, and says what became of it.
func (i *IncomingSnapshot) end(err error) {
	i.Abort()
	i.done(err)
}
