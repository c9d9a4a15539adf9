package online

import (
	"context"
	"maps"
	"time"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// draft is a file that is not committed yet.
type draft struct {
	*archive.Writer
	// header is that of the last stream.
	header *adminpb.BackupHeader
}

func (d *draft) summary() archive.Summary {
	h := d.header
	return archive.Summary{ClusterID: h.ClusterId, Revision: h.Revision, Compacted: h.Compacted, Floors: h.Floors, Time: time.Unix(0, h.UnixNanos).UTC()}
}

// increment collects the changes of one or more streams.
type increment struct {
	draft
	// attached are the leases of the changed keys. Their IDs may have been granted again.
	attached map[int64]bool
}

func newIncrement(w *archive.Writer, clusterID uint64, after int64) *increment {
	return &increment{
		draft:    draft{w, &adminpb.BackupHeader{ClusterId: clusterID, Revision: after}},
		attached: make(map[int64]bool),
	}
}

// fetch adds the changes since the last fetch. After an error, discard the increment.
func (in *increment) fetch(ctx context.Context, c Cluster, progress func(*archive.Writer)) error {
	old := in.header
	err := c.stream(ctx, old.Revision, func(h *adminpb.BackupHeader) error {
		in.header = h
		return sameCluster(h.ClusterId, old.ClusterId)
	}, func(v *mvcc.Version) error {
		if v.Lease != 0 {
			in.attached[v.Lease] = true
		}
		progress(in.Writer)
		return in.Add(v)
	})
	return asBreak(err, old.Revision)
}

// commit adds the file, and moves the hold to its end. If nothing has changed it returns parent instead, unless
// evenUnchanged is set.
func (in *increment) commit(ctx context.Context, c Cluster, parent *archive.Head, evenUnchanged bool) (*archive.Head, error) {
	leases, records, err := c.leases(ctx, parent.State, in.attached)
	if err != nil {
		return nil, err
	}
	head, summary, state := parent, in.summary(), archive.State{Leases: leases, LeaseTenants: records, Auth: in.header.Auth}
	if evenUnchanged || summary.Revision != parent.File.Revision || !state.Equal(parent.State) || !maps.Equal(summary.Floors, parent.File.Floors) {
		summary.Marks = c.marks(ctx, parent.File.Revision, summary.Revision)
		// The highest floor can fall when its tenant is removed, but the backup does not gain history.
		summary.Compacted = max(summary.Compacted, parent.File.Compacted)
		if head, err = in.Commit(parent, summary, state); err != nil {
			return nil, err
		}
	}
	c.hold(ctx, head.File.Revision)
	return head, nil
}

// catchUp collects the changes that are made while a full backup is copied. Without it, a copy that
// outlasts the compaction interval could never be continued.
// It ends once copied is closed and the current fetch has ended, and reports whether there was a fetch and none failed.
func (in *increment) catchUp(ctx context.Context, c Cluster, interval time.Duration, copied <-chan struct{}) (complete bool) {
	for {
		select {
		case <-time.After(interval):
		case <-copied:
			return complete
		case <-ctx.Done():
			return complete
		}
		if complete = in.fetch(ctx, c, func(*archive.Writer) {}) == nil; !complete {
			return false // The next increment finds out why.
		}
		c.hold(ctx, in.header.Revision)
	}
}
