package recovery

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

// piece is a span that no known range boundary divides. Survivors may have stopped before or after
// any split or merge, so their ranges overlap, and pieces are what they have in common.
type piece struct {
	rangepb.Span
	// source is the replica that has the most of the span, or nil if the span is lost. It has every
	// change up to resolved.
	source   *heldReplica
	rangeID  uint64
	epoch    uint64
	resolved int64
	// proven are intervals without changes. likely are such intervals that a lagging survivor may
	// have got wrong.
	proven, likely []quiet
	// behind is the highest revision that is known to have been assigned to the span, and committed the highest
	// that its range is known to have committed.
	behind, committed int64
}

// pieces tile the keyspace, in order.
type pieces []*piece

// cutAt returns the pieces between the ends of all descriptors.
func cutAt(descriptors []*rangepb.RangeDescriptor) pieces {
	starts := [][]byte{nil}
	for _, d := range descriptors {
		starts = append(starts, d.Start, d.End)
	}
	slices.SortFunc(starts, bytes.Compare)
	starts = append(slices.CompactFunc(starts, bytes.Equal), nil)
	all := make(pieces, len(starts)-1)
	for i := range all {
		all[i] = &piece{Span: rangepb.Span{Start: starts[i], End: starts[i+1]}}
	}
	return all
}

func (all pieces) index(key []byte) int {
	i, found := slices.BinarySearchFunc(all, key, func(p *piece, key []byte) int { return bytes.Compare(p.Start, key) })
	if found {
		return i
	}
	return i - 1
}

// at returns the piece that contains key.
func (all pieces) at(key []byte) *piece { return all[all.index(key)] }

// of returns the pieces of a range.
func (all pieces) of(d *rangepb.RangeDescriptor) pieces { return all.over(d.Span()) }

// over returns the pieces that overlap a span.
func (all pieces) over(span rangepb.Span) pieces {
	first := all.index(span.Start)
	end := first
	for end < len(all) && all[end].Overlaps(span) {
		end++
	}
	return all[first:end]
}

// choose offers a survivor's replicas as sources.
func (all pieces) choose(s *survivor) {
	held := all.heldBy(s)
	for _, r := range s.replicas {
		for _, st := range r.stages {
			for _, p := range all.of(st.desc) {
				if held[p] && (p.source == nil || p.prefers(r, st)) {
					p.source, p.rangeID, p.epoch, p.resolved = r, st.desc.RangeId, st.desc.Epoch, st.resolved
				}
			}
		}
	}
}

// prefers reports whether a stage of a replica is a better source than the piece has. Within a range the
// later term wins, as in Raft: a deposed leader that registers with a new sequencer resolves further than
// its successor, and lacks the successor's writes. Terms of different ranges say nothing, but the range
// with the later epoch took the keys over with all their changes (R11).
func (p *piece) prefers(r *heldReplica, st stage) bool {
	later := cmp.Compare(st.desc.Epoch, p.epoch)
	if st.desc.RangeId == p.rangeID {
		later = cmp.Compare(r.lastTerm, p.source.lastTerm)
	}
	return cmp.Or(later, cmp.Compare(st.resolved, p.resolved)) > 0
}

// lagBehind reports whether a stage may have a change that the source of one of its keys lacks.
func (all pieces) lagBehind(st stage) bool {
	return slices.ContainsFunc(all.over(st.desc.Span()), func(p *piece) bool { return p.reach(p.resolved, false) < st.resolved })
}

// certain returns the revision up to which the source's own log shows the piece to be complete.
func (p *piece) certain() int64 {
	if from := p.source.doubtfulFrom; from > 0 {
		return min(p.resolved, from-1)
	}
	return p.resolved
}

// heldBy returns the pieces whose data a survivor can read. A merge in the tail extends a replica
// over data that another local replica must hold.
func (all pieces) heldBy(s *survivor) map[*piece]bool {
	held := make(map[*piece]bool)
	for _, r := range s.replicas {
		for _, p := range all.of(r.applied) {
			held[p] = !r.unreadable
		}
	}
	return held
}
