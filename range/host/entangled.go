package host

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/snapshot"
)

// errEntangled delays a removal until other corrupt replicas can be erased with it.
var errEntangled = errors.New("host: the replica shares corrupt data with other ranges, which must be replaced first")

// entanglement is the smallest span around a replica that can be erased. A blocked deletion and
// a corrupt table block can only go whole, so the span may include other replicas.
type entanglement struct {
	span rangepb.Span
	// others are those replicas, in ascending order.
	others []uint64
	// cause is the first corrupt block that was met, if any.
	cause error
}

// entangled widens the span of a range until it cuts no blocked deletion and no corrupt block.
func (h *Host) entangled(id uint64, span rangepb.Span) (e entanglement, err error) {
	e.span = span
	local := h.Readers.Spans()
	delete(local, id)
	for {
		before := e.span
		for _, b := range h.cfg.MVCC.BlockedSpans() {
			if blocked := (rangepb.Span{Start: b.Start, End: b.End}); blocked.Overlaps(e.span) {
				e.span = snapshot.Hull(e.span, blocked)
			}
		}
		for _, other := range slices.Sorted(maps.Keys(local)) {
			if local[other].Overlaps(e.span) {
				e.span, e.others = snapshot.Hull(e.span, local[other]), append(e.others, other)
				delete(local, other)
			}
		}
		if !before.Covers(e.span) {
			continue
		}
		var edge *snapshot.EdgeError
		if err := snapshot.CheckEdges(h.Snapshots.cfg.Engine, e.span); !engine.IsDamage(err) || !errors.As(err, &edge) {
			slices.Sort(e.others)
			return e, err
		}
		next, found := nearest(local, e.span, edge.AtEnd)
		if !found {
			return e, fmt.Errorf("corrupt data beside range %d belongs to no range; replace this node: %w", id, edge)
		}
		if e.span = snapshot.Hull(e.span, next); e.cause == nil {
			e.cause = edge
		}
	}
}

// nearest returns the closest of the disjoint spans after s, or before it.
func nearest(spans map[uint64]rangepb.Span, s rangepb.Span, after bool) (best rangepb.Span, found bool) {
	side := -1
	if after {
		side = 1
	}
	for _, other := range spans { // in any order: one is the closest
		if bytes.Compare(other.Start, s.Start) == side && (!found || bytes.Compare(best.Start, other.Start) == side) {
			best, found = other, true
		}
	}
	return best, found
}

// condemn stops the replicas that share a corrupt block with a span, so that they get replaced. A
// range's only replica keeps serving what it can.
func (h *Host) condemn(e entanglement, ids ...uint64) {
	for _, id := range ids {
		if e.cause != nil && !h.Damaged.Has(id) && h.cfg.Elsewhere(h.successor(id)) {
			h.damaged(id, e.cause)
		}
	}
}

// successor returns the range that a local replica was merged into, or else its own.
func (h *Host) successor(id uint64) uint64 {
	local := h.Readers.Known(id)
	if local == nil {
		return id
	}
	if dir := h.Eraser.cfg.Directory(); dir != nil {
		if d := mergedInto(dir, local); d != nil {
			return d.RangeId
		}
	}
	return id
}

// installFailed takes the error of an installation. Corrupt data at an edge of its span would
// refuse every further attempt, so the replicas that own it are replaced.
func (h *Host) installFailed(id uint64, err error) {
	var edge *snapshot.EdgeError
	if !engine.IsDamage(err) || !errors.As(err, &edge) {
		return
	}
	if e, err := h.entangled(id, edge.Span); err == nil {
		h.condemn(e, e.others...)
	}
}
