package meta

import (
	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// FirstRevision is the revision of an empty keyspace; the first write gets the
// one after it, as in etcd (etcd/X6).
const FirstRevision int64 = 1

// NeverCompacted is the compacted revision before the first compaction, as in
// etcd (etcd/X6).
const NeverCompacted int64 = -1

// Header is what is one for the cluster. All of it is one row.
//
// Always FirstRevision <= Bound and Compacted <= Bound; Compacted never falls,
// and Bound only to the last revision handed out (R2).
type Header struct {
	// ClusterID is 0 until the Bootstrap command is applied.
	ClusterID uint64
	// Bound: no revision above it was ever handed out (R2).
	Bound int64
	// Compacted revision; NeverCompacted before the first compaction.
	Compacted int64
	// NextRangeID is the smallest id that no range ever had.
	NextRangeID uint64
	// BumpPending means that a restore has left the bump of the revision to the first sequencer. The
	// bump's compaction clears it.
	BumpPending bool
	// BumpBasis has the encoded clock.Marks from which that bump counts. Each member has restored its own, which may
	// differ from the others'. So only the sequencer reads it, and no command's result depends on it.
	BumpBasis string
}

// setHeader stages the header as it is now.
func (e *entry) setHeader(h *Header) {
	e.set(rowKey(headerRow), &placementpb.MetaHeader{
		Format: formatVersion, ClusterId: h.ClusterID, Bound: h.Bound,
		Compacted: h.Compacted, NextRangeId: h.NextRangeID, BumpPending: h.BumpPending, BumpBasis: []byte(h.BumpBasis),
	})
}

func (h *Header) raiseBound(e *entry, c *placementpb.RaiseBound) error {
	if c.Bound <= h.Bound {
		return e.invalid("raise of bound %d to %d", h.Bound, c.Bound)
	}
	h.Bound = c.Bound
	e.setHeader(h)
	return nil
}

func (h *Header) handOver(e *entry, c *placementpb.HandOver) error {
	if c.Last > h.Bound || c.Last < FirstRevision {
		return e.invalid("hand-over at %d over the bound %d", c.Last, h.Bound)
	}
	h.Bound = c.Last
	e.setHeader(h)
	return nil
}

// compact raises the compacted revision, which also ends a pending bump.
func (h *Header) compact(e *entry, c *placementpb.Compact) error {
	if c.Revision <= h.Compacted || c.Revision > h.Bound {
		return e.invalid("compaction at %d: compacted %d, bound %d", c.Revision, h.Compacted, h.Bound)
	}
	h.Compacted = c.Revision
	h.BumpPending, h.BumpBasis = false, ""
	e.setHeader(h)
	return nil
}

func (h *Header) loadHeader(m *placementpb.MetaHeader) error {
	if m.Format > formatVersion {
		return &durable.NewerFormatError{What: "meta header", Format: m.Format, Known: formatVersion}
	}
	*h = Header{
		ClusterID: m.ClusterId, Bound: m.Bound, Compacted: m.Compacted, NextRangeID: m.NextRangeId,
		BumpPending: m.BumpPending, BumpBasis: string(m.BumpBasis),
	}
	return nil
}
