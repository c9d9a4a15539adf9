package tenantmove

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/follow"
	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/follow/load"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/background/pacing"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/importmark"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/router"
)

const (
	// sortBytes is the memory of a load's sort.
	sortBytes = 8 << 20
	// slice is how long bulk work runs before it looks for clients that wait.
	slice = time.Millisecond
)

// Pacer returns the pacer for a task that downloads, loads or compares a whole source beside other tenants.
func (n *Node) Pacer(t *background.Task) *pacing.Pacer {
	return pacing.NewPacer(slice, t.Now, func(worked time.Duration) {
		if rest := n.Admission.Yield(worked); rest > 0 {
			t.Sleep(rest)
		}
	})
}

// Load brings the tenant to the live keys and the leases of a snapshot, and writes only the differences. It changes
// nothing, not even the cluster's revision, if they do not fit or contradict the copy.
// unattended is set unless the operator has asked for the load. It returns the snapshot's cutover.
func (c *tenantWriter) Load(t *background.Task, s *load.Snapshot, opts load.Options, unattended bool) (*placementpb.Cutover, error) {
	if s.Revision < c.Revision() {
		return nil, load.ErrOldSnapshot
	}
	keys := backup.NewSortedVersions(opts.ServerSpace(), min(cmp.Or(opts.SortBytes, sortBytes), sortBytes))
	defer keys.Close() // Only scratch space is at stake.
	opts.Progress(load.Progress{Stage: load.Reading})
	step := c.pacedStep(t)
	var last tenancy.CutoverTracker
	if err := s.Versions(func(v *mvcc.Version) error {
		last.Note(v.Revision, v.Key)
		return cmp.Or(step(0), keys.Add(v))
	}); err != nil {
		return nil, err
	}
	return last.Cutover(max(s.Compacted, follow.EmptyRevision), s.Revision, true), c.change(t, func() error {
		size, err := c.survey(t, s, keys)
		if err != nil {
			return err
		}
		if err := c.prepare(t, size, unattended); err != nil {
			return err
		}
		if err := c.revoke(t, c.otherTTLs(s.Leases)); err != nil {
			return err
		}
		if err := c.grant(t, s.Leases); err != nil {
			return err
		}
		if err := opts.During(t.Context(), load.Applying, size.Bytes, func(step load.Step) error { return c.fill(t, keys, s.Revision, step) }); err != nil {
			return err
		}
		c.ahead = s.Revision
		c.reach(s.Revision)
		return nil
	})
}

// pacedStep returns the step of a loop over a snapshot, which rests for other tenants and notices the task's end.
func (c *tenantWriter) pacedStep(t *background.Task) load.Step {
	pacer := c.move.Pacer(t)
	return func(int) error {
		pacer.Rest()
		return t.Context().Err()
	}
}

// survey measures a snapshot, and checks that it continues the copy's history.
func (c *tenantWriter) survey(t *background.Task, s *load.Snapshot, keys *backup.SortedVersions) (sourceSize, error) {
	size := sourceSize{Revision: s.Revision, Leases: int64(len(s.Leases))}
	check := continuity{compacted: s.Compacted}
	if check.copied, _ = c.Checkpoint(); check.copied > 0 {
		check.copy = c.listing(t, 0)
	}
	if s.Lineage == load.Restored && check.copied > 0 && s.Compacted > check.copied {
		return size, fmt.Errorf("%w: the source was restored or replaced, and is compacted past the tenant's revision %d", ingest.ErrDiverged, check.copied)
	}
	if err := keys.Newest(c.pacedStep(t), func(*mvcc.Version) bool { return true }, func(v *mvcc.Version) error {
		if !v.Tombstone {
			size.Keys++
			size.Bytes += int64(len(v.Key) + len(v.Value))
		}
		return check.next(backup.ChangeOf(v))
	}); err != nil {
		return size, err
	}
	return size, check.finish()
}

// prepare leaves a tenant that is loading, in a cluster whose revision is above the source's.
func (c *tenantWriter) prepare(t *background.Task, size sourceSize, unattended bool) error {
	renumber := false
	if err := c.permitted(t, func(closed *placementpb.Tenant, _ uint64) error {
		if err := cmp.Or(c.move.CheckRoom(closed, size), c.move.CheckEmpty(t, closed)); err != nil {
			return err
		}
		if unattended && c.jumps(closed, size.Revision) {
			return jumped(size.Revision, closed.ImportCeiling)
		}
		copied, _ := c.Checkpoint()
		keeps := copied <= 0 || closed.SourceRevisions // A complete copy without the source's mod revisions stays so.
		if !keeps && size.Revision <= closed.ImportCeiling {
			return nil
		}
		renumber = !keeps
		return c.raiseCeiling(t, closed, size.Revision, keeps)
	}); err != nil || !renumber {
		return err
	}
	// New mod revisions must all be above the new ceiling, so no key can stay.
	c.mu.Lock()
	c.checkpoints = []checkpoint{{}}
	c.mu.Unlock()
	return c.replacer(t, size.Revision).Finish()
}

// fill writes the differences from a snapshot at a revision.
func (c *tenantWriter) fill(t *background.Task, keys *backup.SortedVersions, revision int64, step load.Step) error {
	loader := c.replacer(t, revision)
	if err := keys.Live(revision, c.pacedStep(t), func(v *mvcc.Version) error {
		return cmp.Or(step(len(v.Key)+len(v.Value)), loader.Add(backup.ChangeOf(v)))
	}); err != nil {
		return err
	}
	return loader.Finish()
}

// replacer returns a loader that makes the tenant's keys those that it is given. None is above a revision.
func (c *tenantWriter) replacer(t *background.Task, revision int64) *tenancy.BulkLoader {
	return &tenancy.BulkLoader{MaxKeys: txnKeys, Existing: c.listing(t, 0), Commit: func(batch []importmark.Change) error {
		if err := c.nameLeases(t, batch, revision); err != nil {
			return err
		}
		return c.commit(t, batch)
	}}
}

// listing returns the tenant's keys at a revision of the cluster, or with 0 the current ones.
func (c *tenantWriter) listing(t *background.Task, local int64) *tenancy.Listing {
	return tenancy.NewListing([]byte{0}, func(from []byte, limit int64) (*pb.RangeResponse, error) {
		page, err := c.read(t, &pb.RangeRequest{Key: from, RangeEnd: []byte{0}, Limit: limit}, local)
		if _, large := errors.AsType[*router.ResponseTooLargeError](err); large {
			return nil, fmt.Errorf("%w: %w", tenancy.ErrPageTooLarge, err)
		}
		if err == nil { // A load may write nothing, and its checkpoint must still follow all earlier writes.
			c.written = max(c.written, page.Header.GetRevision())
		}
		return page, err
	})
}
