package host

import (
	"context"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/replica"
)

// Info fills in what this node knows of a range, except for its size.
func (h *Host) Info(id uint64, info *adminpb.RangeInfo) {
	info.Active = h.roster.has(id)
	info.Damaged = h.Damaged.Has(id)
	if resolved, ok := h.Readers.Resolved(id); ok {
		info.Resolved = resolved
	}
	d := info.Desc
	if d == nil {
		return
	}
	span := d.Span()
	live, err := h.cfg.MVCC.Latest().Count(span.Start, span.End)
	if err != nil {
		h.log.Warn("failed to read range statistics", zap.Uint64("range", id), zap.Error(err))
		return
	}
	info.LiveKeys = live
}

// Raft asks a loaded replica for its Raft state; nil if it is not loaded, or if its worker
// does not answer before ctx ends: it stands still while the disk does.
func (h *Host) Raft(ctx context.Context, id uint64) *adminpb.RaftInfo {
	if !h.roster.has(id) || ctx.Err() != nil {
		return nil
	}
	got := make(chan *adminpb.RaftInfo, 1)
	h.Store.Post(id, &replica.AskStatus{Done: func(s replica.Status, err error) {
		if err != nil {
			got <- nil
			return
		}
		got <- &adminpb.RaftInfo{
			Term: s.Raft.Term, LeaderReplicaId: s.Raft.Leader,
			CommitIndex: s.Raft.Committed, AppliedIndex: s.Raft.Applied,
			FirstIndex: s.Raft.FirstIndex, LastIndex: s.Raft.LastIndex,
			Queued: uint64(s.Queued), Latches: uint64(s.Latches),
		}
	}})
	select {
	case info := <-got:
		return info
	case <-ctx.Done():
		return nil
	}
}

// Leads returns the ranges that this node leads, by id. It waits for no worker.
func (h *Host) Leads() (led []*placementpb.LedRange) {
	for _, id := range h.Loaded() {
		if term := h.Readers.LedIn(id); term != 0 {
			led = append(led, &placementpb.LedRange{RangeId: id, Term: term})
		}
	}
	return led
}
