package host

import (
	"bytes"
	"errors"
	"math"
	"slices"
	"sync"

	"github.com/hawser-kv/hawser/internal/capacity/shortage"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/replica"
)

// verdict says what becomes of the local replica of a range. The zero value keeps it.
type verdict struct {
	// erase: all replicas below firstKept on this node were removed, and the local one is among them.
	erase     bool
	firstKept uint64
	start     []byte
	// initialized: it has rows, or a corruption mark.
	initialized bool
	// spanUnknown: the range was merged away, and nothing tells which keys it had.
	spanUnknown bool
	// heirs are the ranges that list this node, and were split off without the replica knowing.
	heirs []*rangepb.RangeDescriptor
	// undecided: ask again later. awaits is the range that must catch up first, or 0.
	undecided bool
	awaits    uint64
}

// firstKept returns the lowest id that a replica on a node can have, given a committed descriptor.
// Absence alone proves nothing, because the descriptor may be older than the replica.
func firstKept(d *rangepb.RangeDescriptor, nodeID uint64) uint64 {
	if d.GetNextReplicaId() == 0 {
		return 0 // no replica was ever removed
	}
	if r := d.ReplicaOn(nodeID); r != nil {
		return r.ReplicaId
	}
	return d.NextReplicaId
}

func (e *Eraser) judgeLocked(dir Directory, id uint64) verdict {
	h, node := e.h, e.h.cfg.NodeID
	local, listed := h.Readers.Known(id), dir.ByID(id)
	own := local.ReplicaOn(node)
	switch {
	case own == nil && local.GetNextReplicaId() == 0 && h.Damaged.Has(id):
		return e.judgeUnreadableLocked(id, listed)
	case local == nil:
		// An uninitialized replica that is listed may have voted, so it keeps its rows.
		first := firstKept(listed, node)
		return verdict{erase: first > 1 && listed.ReplicaOn(node) == nil && h.roster.has(id), firstKept: first, start: listed.GetStart()}
	case mergedInto(dir, local) != nil:
		return e.judgeMerged(dir, local)
	}
	first := max(firstKept(listed, node), firstKept(local, node))
	if own != nil && own.ReplicaId >= first || own == nil && local.NextReplicaId == 0 {
		return verdict{}
	}
	return verdict{erase: true, firstKept: first, start: local.Start, initialized: true, heirs: heirsOf(dir, local, node)}
}

// heirsOf returns the later ranges that start within a replica's span and list its node.
func heirsOf(dir Directory, local *rangepb.RangeDescriptor, nodeID uint64) (ranges []*rangepb.RangeDescriptor) {
	span := local.Span()
	for d := dir.Lookup(local.Start); ; d = dir.Lookup(d.End) {
		if d.RangeId != local.RangeId && span.Contains(d.Start) && d.Epoch > local.Epoch && d.ReplicaOn(nodeID) != nil {
			ranges = append(ranges, d)
		}
		if len(d.End) == 0 || !span.Contains(d.End) {
			return ranges
		}
	}
}

// mergedInto returns the range that has a replica's first key if its own range was merged away,
// or nil.
func mergedInto(dir Directory, local *rangepb.RangeDescriptor) *rangepb.RangeDescriptor {
	if dir.ByID(local.RangeId) != nil {
		return nil
	}
	if d := dir.Lookup(local.Start); d.Epoch > local.Epoch {
		return d
	}
	return nil
}

// judgeMerged judges the right side of a merge. It stays while its left neighbour here can still
// apply the merge, which takes over its versions.
func (e *Eraser) judgeMerged(dir Directory, local *rangepb.RangeDescriptor) verdict {
	for id, span := range e.h.Readers.Spans() { // in any order: at most one ends there
		if len(span.End) > 0 && bytes.Equal(span.End, local.Start) {
			// The neighbour's erasure may be waiting for this replica (errEntangled).
			if e.h.Readers.Retired(id) && e.h.Damaged.Has(local.RangeId) {
				break
			}
			if listed := dir.ByID(id); listed == nil || e.h.Readers.Known(id).GetEpoch() < listed.Epoch {
				return verdict{undecided: true, awaits: dir.Lookup(span.Start).RangeId}
			}
		}
	}
	return verdict{erase: true, firstKept: math.MaxUint64, start: local.Start, initialized: true, heirs: heirsOf(dir, local, e.h.cfg.NodeID)}
}

// judgeUnreadableLocked judges a corrupt replica that cannot tell its id. It counts as the one
// that the directory lists. An old directory could name an earlier one, and erasing would then let
// the real one return without its votes.
func (e *Eraser) judgeUnreadableLocked(id uint64, listed *rangepb.RangeDescriptor) verdict {
	if !e.confirmed.Load() {
		if !e.confirming.Swap(true) {
			e.cfg.Confirm(func(leads bool) {
				e.confirmed.Store(leads)
				e.confirming.Store(false)
			})
		}
		return verdict{undecided: true}
	}
	if listed == nil { // merged away
		switch _, err := replica.Load(e.h.cfg.DB, id); {
		case errors.Is(err, replica.ErrNoReplica):
			e.h.forgetReplica(id)
			e.cfg.Erased(id, true)
		case shortage.Is(err):
			return verdict{undecided: true}
		// The directory may be older than a range that began after the process.
		case IsDamage(err) && slices.Contains(e.unreadableAtStart, id):
			return verdict{erase: true, initialized: true, spanUnknown: true}
		}
		return verdict{}
	}
	assumed, ok := e.mu.assumed[id]
	if !ok {
		assumed = listed.ReplicaOn(e.h.cfg.NodeID).GetReplicaId()
		e.mu.assumed[id] = assumed
	}
	first := firstKept(listed, e.h.cfg.NodeID)
	return verdict{erase: first > max(assumed, 1), firstKept: first, start: listed.Start, initialized: true}
}

// heirPatience is the number of attempts for which an erasure waits for a quorum of each heir. It is
// about an election timeout, because the heir is unavailable meanwhile if its quorum needs this node.
const heirPatience = 2

// heirs tracks which other voters have the data of a removed replica's heirs. The replica's keys
// are a copy of that data, so it stays until a quorum has it. That quorum may need this node, which
// takes no snapshot before the erasure, so after a while one voter is enough.
type heirs struct {
	sync.Mutex
	attempts int
	// have is keyed by range and node.
	have map[[2]uint64]bool
}

// ready reports whether the replica may go. If not, it asks the heirs' voters again.
func (s *heirs) ready(e *Eraser, ranges []*rangepb.RangeDescriptor) bool {
	ready := true
	s.attempts++
	for _, d := range ranges {
		have, missing := s.count(d, e.h.cfg.NodeID)
		if have > len(d.Voters())/2 || have > 0 && (len(missing) == 0 || s.attempts > heirPatience) {
			continue
		}
		if ready = false; s.attempts > 1 {
			e.cfg.Nudge(d.RangeId)
		}
		for _, node := range missing {
			e.cfg.HasData(node, d, func(has bool) {
				s.Lock()
				defer s.Unlock()
				if has {
					s.have[[2]uint64{d.RangeId, node}] = true
				}
			})
		}
	}
	return ready
}

// count returns how many other voters are known to have a range's data, and the remaining ones.
func (s *heirs) count(d *rangepb.RangeDescriptor, self uint64) (have int, missing []uint64) {
	s.Lock()
	defer s.Unlock()
	if s.have == nil {
		s.have = make(map[[2]uint64]bool)
	}
	for _, r := range d.Voters() {
		if s.have[[2]uint64{d.RangeId, r.NodeId}] {
			have++
		} else if r.NodeId != self {
			missing = append(missing, r.NodeId)
		}
	}
	return have, missing
}
