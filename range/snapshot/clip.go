package snapshot

import (
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/raftlog"
	"github.com/hawser-kv/hawser/range/replica"
)

// removeFrom takes the keys from end on away from the replica that Clips describes (R11). One ingest
// excises their versions and replaces the descriptor; the log and the vote stay.
func (in *Incoming) removeFrom(db *pebble.DB, store *mvcc.Store, end []byte) error {
	d := in.Clips
	kept, clipped := replica.ClipDescriptor(d, end)
	if !clipped || kept.Span().IsEmpty() {
		panic(fmt.Sprintf("snapshot: clip of %v at %q", d, end))
	}
	if err := store.EnsureBoundary(end); err != nil {
		return err
	}
	in.header = &Header{Group: d.RangeId, HasData: true, Span: rangepb.Span{Start: end, End: d.Span().End}}
	return in.install(db, store, []raftlog.Row{replica.DescriptorRow(kept, true)})
}

// clipStream narrows the stream to what ClipAt allows, and returns the descriptor row to install.
func (in *Incoming) clipStream(d *rangepb.RangeDescriptor, row []byte) ([]byte, error) {
	end, err := in.ClipAt(d)
	kept, clipped := replica.ClipDescriptor(d, end)
	if err != nil || !clipped {
		return row, err
	}
	in.header.Span = kept.Span()
	_, in.keptUpper = mvcc.VersionSpan(kept.Start, kept.End)
	return replica.DescriptorRow(kept, true).Value, nil
}
