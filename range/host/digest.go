package host

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/replica"
)

// digestStepBytes are hashed between two pauses.
const digestStepBytes = 64 << 10

// ErrDiverged is the fault of a replica whose hash differs from that of a majority.
var ErrDiverged = fmt.Errorf("%w: its data differs from that of the other replicas", replica.ErrCorrupt)

// Digest hashes the versions of a piece that a store holds at rev once its compaction at compacted
// has finished. So replicas agree however far each has compacted. The versions are pinned first: no
// later compaction, split or removal changes the result. It calls pause between steps.
func (h *Host) Digest(ctx context.Context, p rangepb.Piece, rev, compacted int64, pause func()) (*placementpb.HashReplicaResponse, error) {
	pieces := []rangepb.Piece{p}
	pinned, err := h.PinVersions(rev, compacted, pieces)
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
		for _, n := range [...]int64{v.Revision, int64(v.Sub), v.CreateRevision, v.Number, v.Lease, int64(len(v.Key)), int64(len(v.Value))} {
			head = binary.AppendVarint(head, n)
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

// MarkCorrupt stops a replica whose data is wrong, also across restarts. A leader first tries to
// hand over, so that writers do not wait for an election.
func (h *Host) MarkCorrupt(rangeID, replicaID uint64) (err error) {
	if h.Snapshots.cfg == nil || !h.HasReplica(rangeID, replicaID) {
		return ErrOtherReplica
	}
	b := h.cfg.DB.NewBatch()
	defer func() { err = errors.Join(err, b.Close()) }()
	if err := replica.StageCorruptMark(b, rangeID, replicaID); err != nil {
		return err
	}
	if err := h.Snapshots.cfg.Engine.Fault.Write(func() error { return b.Commit(pebble.Sync) }); err != nil {
		return err
	}
	h.Leaders.Transfer(rangeID, 0, func(error) {
		if h.HasReplica(rangeID, replicaID) {
			h.damaged(rangeID, ErrDiverged)
		}
	})
	return nil
}
