package host

import (
	"bytes"
	"cmp"
	"errors"
	"maps"
	"slices"
	"sync"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/raftlog"
	"github.com/hawser-kv/hawser/range/replica"
	"github.com/hawser-kv/hawser/range/snapshot"
)

// These are in election timeouts.
const (
	// stalledTimeouts is how long a stale replica may apply nothing before a snapshot that is not
	// urgent overtakes it. The replica may first need an election.
	stalledTimeouts = 2
	// overtakingTimeouts is how long a received snapshot waits for its keys, and how long a rejected
	// one is remembered.
	overtakingTimeouts = 120
)

// overtaking lets a range's snapshot take its keys from the stale replicas, which hold them at an
// earlier epoch because they have missed a split (R11). Such a snapshot reserves nothing, and no
// key is given up, until it has arrived in full. Safe for concurrent use.
type overtaking struct {
	h  *Host
	mu struct {
		sync.Mutex
		ticks int
		// rejected is keyed by the range of the snapshot.
		rejected map[uint64]*rejection
		// retries run on the next tick.
		retries []func()
	}
}

// rejection is what the attempts to send one range's snapshot have found.
type rejection struct {
	// resolved is the stale replica's since the tick since. last is the tick of the latest attempt.
	resolved    int64
	since, last int
	heirs       heirs
}

func newOvertaking(h *Host) *overtaking {
	o := &overtaking{h: h}
	o.mu.rejected = make(map[uint64]*rejection)
	return o
}

func (o *overtaking) electionTicks() int {
	const raftDefault = 10
	return cmp.Or(o.h.cfg.ElectionTicks, raftDefault)
}

func (o *overtaking) tick() {
	o.mu.Lock()
	o.mu.ticks++
	maps.DeleteFunc(o.mu.rejected, func(_ uint64, r *rejection) bool { return o.mu.ticks-r.last > overtakingTimeouts*o.electionTicks() })
	retries := o.mu.retries
	o.mu.retries = nil
	o.mu.Unlock()
	for _, retry := range retries {
		o.h.Snapshots.cfg.Background(retry)
	}
}

// stale returns the first and the last in key order of the replicas that hold keys of a snapshot, or nil unless the
// snapshot may overtake them all. While its epoch is unknown, that counts as the later one.
func (o *overtaking) stale(s *snapshot.Header) (first, last *rangepb.RangeDescriptor) {
	if o.h.Readers.Known(s.Group) != nil {
		return nil, nil
	}
	for id, span := range o.h.Readers.Spans() { // in any order: they are disjoint
		if !span.Overlaps(s.Span) {
			continue
		}
		d := o.h.Readers.Known(id)
		if d == nil || id == s.Group || s.Epoch != 0 && d.Epoch >= s.Epoch || o.h.Damaged.Has(id) {
			return nil, nil
		}
		if first == nil || bytes.Compare(d.Start, first.Start) < 0 {
			first = d
		}
		if last == nil || bytes.Compare(last.Start, d.Start) < 0 {
			last = d
		}
	}
	return first, last
}

// admits reports whether a snapshot should overtake a stale replica now. One that advances will apply
// the split, which is cheaper. A clip also drops the keys above the snapshot, whose ranges then need
// snapshots too, so other nodes should have those.
func (o *overtaking) admits(s *snapshot.Header, stale *rangepb.RangeDescriptor, urgent bool) bool {
	var dropped []*rangepb.RangeDescriptor
	if end := s.Span.End; len(end) > 0 && stale.Span().Contains(end) {
		dir := o.h.Eraser.cfg.Directory()
		if dir == nil || dir.Lookup(s.Span.Start).Epoch < s.Epoch {
			return false
		}
		dropped = heirsOf(dir, &rangepb.RangeDescriptor{Start: end, End: stale.End, Epoch: stale.Epoch}, o.h.cfg.NodeID)
	}
	if urgent && len(dropped) == 0 {
		return true
	}
	stalled, elsewhere := o.attempt(s.Group, stale.RangeId, dropped)
	if !urgent {
		return stalled >= stalledTimeouts*o.electionTicks() && elsewhere
	}
	return stalled >= o.electionTicks()/2 && (elsewhere || !o.mayHaveAcknowledgedSplit(stale.RangeId))
}

// attempt notes an attempt of a group's snapshot. It returns for how many ticks the stale replica has
// applied nothing, and whether other voters have the data of the dropped ranges.
func (o *overtaking) attempt(group, stale uint64, dropped []*rangepb.RangeDescriptor) (stalled int, elsewhere bool) {
	resolved, _ := o.h.Readers.Resolved(stale)
	o.mu.Lock()
	defer o.mu.Unlock()
	r := o.mu.rejected[group]
	if r == nil || r.resolved != resolved {
		o.mu.rejected[group] = &rejection{resolved: resolved, since: o.mu.ticks, last: o.mu.ticks}
		return 0, false
	}
	r.last = o.mu.ticks
	return r.last - r.since, r.heirs.ready(o.h.Eraser, dropped)
}

// mayHaveAcknowledgedSplit reports whether a replica's unapplied log changes its span, or is unreadable.
// If not, a majority without this node has committed the splits, and so has every write before them.
func (o *overtaking) mayHaveAcknowledgedSplit(id uint64) bool {
	const pageBytes = 4 << 20
	view := o.h.cfg.DB.NewSnapshot()
	defer func() { _ = view.Close() }() // it was only read
	log, err := raftlog.Load(view, id)
	if err != nil {
		return true
	}
	last, _ := log.LastIndex() // it cannot fail on a loaded log
	for at, _ := log.Applied(); at < last; {
		entries, err := log.Entries(at+1, last+1, pageBytes)
		if err != nil || slices.ContainsFunc(entries, mayChangeSpan) {
			return true
		}
		at += uint64(len(entries))
	}
	return false
}

func mayChangeSpan(e *raftpb.Entry) bool {
	if e.GetType() != raftpb.EntryNormal {
		return false
	}
	commands, err := replica.DecodeEntry(e.GetTerm(), e.GetData())
	return err != nil || slices.ContainsFunc(commands, func(c replica.LoggedCommand) bool { return c.Becomes != nil })
}

// proceed evicts the stale replicas of a received snapshot from its span, one at a time, and then hands
// it to its range. waited counts the ticks for which other work on these keys has delayed it.
func (o *overtaking) proceed(i *IncomingSnapshot, waited int) {
	s := i.in.Header()
	next := func(err error) {
		var held *snapshot.HeldError
		passes := errors.Is(err, snapshot.ErrOverlap) && !errors.As(err, &held) || errors.Is(err, snapshot.ErrPending) || errors.Is(err, errReplacing)
		switch {
		case err == nil:
			o.proceed(i, waited)
		case passes && waited < overtakingTimeouts*o.electionTicks():
			o.mu.Lock()
			defer o.mu.Unlock()
			o.mu.retries = append(o.mu.retries, func() { o.proceed(i, waited+1) })
		default:
			i.end(err)
		}
	}
	o.h.Snapshots.supersedeWider(s)
	// The lowest goes first. If the right side of a merge did, the left one could apply the merge and be
	// clipped between the two, where no split follows to end the clip.
	if stale, _ := o.stale(s); stale != nil {
		(&eviction{h: o.h, id: stale.RangeId, by: s, within: *i.overtakes, done: next}).start()
		return
	}
	err := i.reserve(s)
	if err == nil {
		err = snapshot.CheckTombstones(o.h.cfg.DB, s)
	}
	if err != nil {
		next(err)
		return
	}
	i.deliver()
}

// clipAt returns where a snapshot of a stale replica's own range must end, or nil. Its leader may not
// have applied the split either, and may need this node to commit it again.
func (o *overtaking) clipAt(d *rangepb.RangeDescriptor) (end []byte, err error) {
	h := o.h
	local := h.Readers.Known(d.RangeId)
	if local == nil || local.Epoch > d.Epoch || local.Span().Covers(d.Span()) {
		return nil, nil
	}
	// Only a member is sure to miss no merge that gives the keys back.
	if !h.HasReplica(d.RangeId, d.ReplicaOn(h.cfg.NodeID).GetReplicaId()) {
		return nil, nil
	}
	saved, err := replica.Load(h.cfg.DB, d.RangeId)
	if err != nil {
		return nil, err
	}
	if saved.Clipped {
		return saved.Descriptor.End, nil
	}
	// The replica has missed a merge, and a later range may have overtaken the right side.
	kept := d.Span()
	yield := func(start []byte, epoch uint64) {
		if epoch > d.Epoch && kept.Contains(start) && !bytes.Equal(start, d.Start) {
			kept.End = start
		}
	}
	for id, span := range h.Readers.Spans() { // in any order: the lowest key wins
		yield(span.Start, h.Readers.Known(id).GetEpoch())
	}
	tombstones, err := replica.Tombstones(h.cfg.DB)
	for _, t := range tombstones {
		yield(t.Start, t.Epoch)
	}
	return kept.End, err
}
