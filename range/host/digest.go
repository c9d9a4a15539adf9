package host

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/replica"
)

// digestStepBytes are hashed between two pauses.
const digestStepBytes = 64 << 10

// ErrDiverged is the fault of a replica whose hash differs from that of a majority.
var ErrDiverged = fmt.Errorf("%w: its data differs from that of the other replicas", replica.ErrCorrupt)

// DigestAbove hashes the versions of a piece that a store holds at rev once each key is compacted at
// its floor. So replicas agree however far each has compacted. The versions are pinned first: no
// later compaction, split or removal changes the result. It calls pause between steps.
func (h *Host) DigestAbove(ctx context.Context, p rangepb.Piece, rev int64, floors mvcc.Thresholds, pause func()) (*placementpb.HashReplicaResponse, error) {
	pieces := []rangepb.Piece{p}
	pinned, err := h.pinAbove(rev, floors, pieces)
	if err != nil {
		return nil, err
	}
	var (
		out    placementpb.HashReplicaResponse
		sum    = sha256.New()
		v      mvcc.Version
		head   []byte
		inStep int
	)
	err = pinned.Each(func(key, row []byte) error {
		if err := v.DecodeRow(key, row); err != nil {
			return err
		}
		// Fields, not rows, so that the way a node stores a version does not matter.
		head = head[:0]
		for _, n := range [...]int64{v.Revision, int64(v.Origin)<<32 | int64(v.Sub), v.CreateRevision, v.Number, v.Lease, int64(len(v.Key)), int64(len(v.Value))} {
			head = binary.AppendVarint(head, n)
		}
		if v.SourceRevision != 0 { // Any other version has the digest that it always had.
			head = binary.AppendVarint(head, v.SourceRevision)
		}
		head = append(head, v.Key...)
		sum.Write(head)
		sum.Write(v.Value)
		out.Versions++
		out.Bytes += uint64(len(v.Key) + len(v.Value))
		if inStep += len(head) + len(v.Value); inStep < digestStepBytes {
			return nil
		}
		inStep = 0
		pause()
		return ctx.Err()
	})
	_ = pinned.Close() // it repeats the error of Each, if any
	if err != nil {
		return nil, h.viewError(pieces, guard{h, pieces}.check(p.Start, err))
	}
	out.Hash = sum.Sum(nil)
	return &out, nil
}

// ErrOtherReplica refuses a call for a replica that this node does not have.
var ErrOtherReplica = errors.New("host: this node does not have that replica")

// HasReplica reports whether the node's replica of a range has the given id.
func (h *Host) HasReplica(rangeID, replicaID uint64) bool {
	return replicaID != 0 && h.Readers.Known(rangeID).ReplicaOn(h.cfg.NodeID).GetReplicaId() == replicaID
}

// ErrOtherEpoch refuses a call for a replica that has been split or merged since.
var ErrOtherEpoch = errors.New("host: the range was split or merged")

// MarkCorrupt stops a replica whose data was wrong at an epoch, also across restarts. A leader
// first tries to hand over, so that writers do not wait for an election.
func (h *Host) MarkCorrupt(rangeID, replicaID, epoch uint64) error {
	d := h.Readers.Known(rangeID)
	if !h.HasReplica(rangeID, replicaID) {
		return ErrOtherReplica
	}
	if d == nil || d.Epoch != epoch {
		return ErrOtherEpoch
	}
	if err := h.commitMarks([]uint64{rangeID}, replicaID, commitSynced); err != nil {
		return err
	}
	h.Leaders.Transfer(rangeID, 0, func(error) {
		if h.HasReplica(rangeID, replicaID) {
			h.damaged(rangeID, ErrDiverged)
		}
		h.stopSuccessors(d)
	})
	return nil
}

// stopSuccessors stops the replicas that have taken over keys of a diverged one. A split or merge
// that was being applied while the mark was written has not seen it.
func (h *Host) stopSuccessors(diverged *rangepb.RangeDescriptor) {
	spans := h.Readers.Spans()
	for _, id := range slices.Sorted(maps.Keys(spans)) {
		own := h.Readers.Known(id).ReplicaOn(h.cfg.NodeID)
		if id == diverged.RangeId || !spans[id].Overlaps(diverged.Span()) || h.Damaged.Has(id) || own == nil {
			continue
		}
		h.Snapshots.cfg.Background(func() {
			if err := h.commitMarks([]uint64{id}, own.ReplicaId, commitSynced); err != nil {
				h.log.Warn("failed to mark a replica as corrupt; repeat the check after a restart", zap.Uint64("range", id), zap.Error(err))
			}
		})
		h.damaged(id, ErrDiverged)
	}
}
