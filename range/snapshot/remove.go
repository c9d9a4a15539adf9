package snapshot

import (
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/raftlog"
	"github.com/hawser-kv/hawser/range/replica"
)

// Remove installs nothing but a tombstone in the place of what the node has of a range: one
// ingest writes it and deletes the group's rows and the versions of span, unless that is nil.
// It does nothing if the range's tombstone is as high already. in has taken no chunk. The
// caller's duties and the errors are those of Install. With Clips it removes only a part of the replica.
//
// A crash after the ingest leaves nothing for Recover: there are no versions to derive rows
// from, and mvcc makes invalid counts again when it is opened.
func (in *Incoming) Remove(db *pebble.DB, store *mvcc.Store, t replica.Tombstone, span *rangepb.Span) error {
	if in.header != nil {
		panic("snapshot: removal by what has taken a stream")
	}
	if in.Clips != nil {
		return in.removeFrom(db, store, span.Start)
	}
	if old, err := replica.ReadTombstone(db, t.RangeID); err != nil || old.MinReplicaID >= t.MinReplicaID {
		return err
	}
	in.header = &Header{Group: t.RangeID}
	if span != nil {
		in.header.HasData, in.header.Span = true, *span
	}
	return in.install(db, store, []raftlog.Row{t.Row()})
}

// exciseBoth drops the versions, and then the group's rows. An ingest excises only one span, and
// the tombstone comes with the last, so an interrupted removal is repeated.
func (in *Incoming) exciseBoth(db *pebble.DB, groupTable string, versions pebble.KeyRange) error {
	if in.header.HasData {
		if err := in.excise(db, versions); err != nil {
			return err
		}
	}
	rows := pebble.KeyRange{Start: durable.GroupKey(in.header.Group, 0), End: durable.GroupKey(in.header.Group+1, 0)}
	return in.excise(db, rows, groupTable)
}

// CheckTombstones returns replica.ErrRemoved if the snapshot of a range would bring a removed
// replica back: it is addressed to one, or it is older than the split that begins one, which
// its replica would go on to apply. The second check needs the snapshot's epoch. The answer holds
// while the span is reserved (Spans).
func CheckTombstones(db pebble.Reader, h *Header) error {
	all, err := replica.Tombstones(db)
	if err != nil {
		return err
	}
	for _, t := range all {
		switch {
		case t.RangeID == h.Group && !t.Allows(h.Message.GetTo()):
			return fmt.Errorf("%s: %w", h, replica.ErrRemoved)
		case t.RangeID != h.Group && h.Span.Contains(t.Start) && h.Epoch != 0 && h.Epoch < t.Epoch:
			return fmt.Errorf("%s is older than the split that begins range %d: %w", h, t.RangeID, replica.ErrRemoved)
		}
	}
	return nil
}
