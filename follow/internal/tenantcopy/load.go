package tenantcopy

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/backup/scratch"
	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/follow/load"
	"github.com/hawser-kv/hawser/internal/tenancy/bulkload"
	"github.com/hawser-kv/hawser/internal/tenancy/importmark"
	"github.com/hawser-kv/hawser/internal/timing/pacing"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/router"
)

const (
	// sortBytes is the memory of a load's sort.
	sortBytes = 8 << 20
	// reportBytes are loaded between two reports of the progress.
	reportBytes = 256 << 10
	// slice is how long bulk work runs before it looks for clients that wait.
	slice = time.Millisecond
)

// Pacer returns the pacer for a task that downloads, loads or compares a whole source beside other tenants.
func (n *Node) Pacer(t *background.Task) *pacing.Pacer {
	return pacing.New(slice, t.Now, func(worked time.Duration) {
		if rest := n.Admission.Yield(worked); rest > 0 {
			t.Sleep(rest)
		}
	})
}

// Circumstances say how a load has come about.
type Circumstances struct {
	// Unattended is set unless the operator has asked for it.
	Unattended bool
}

// Load brings the tenant to the live keys and the leases of a snapshot, and writes only the differences. It changes
// nothing, not even the cluster's revision, if they do not fit or contradict the copy. opts.Progress is required.
func (c *Copy) Load(t *background.Task, s *load.Snapshot, opts load.Options, how Circumstances) error {
	if s.Revision < c.Revision() {
		return load.ErrOldSnapshot
	}
	opts.Space.BesideServer = true
	keys := liveKeys{scratch.NewSorter(opts.Space, min(cmp.Or(opts.SortBytes, sortBytes), sortBytes))}
	defer keys.Close() // Only scratch space is at stake.
	opts.Progress(load.Progress{Stage: load.Reading})
	if err := keys.read(t, s, c.node.Pacer(t)); err != nil {
		return err
	}
	return c.change(t, func() error {
		size, err := c.survey(t, s, keys)
		if err != nil {
			return err
		}
		if err := c.prepare(t, size, how); err != nil {
			return err
		}
		if err := c.revoke(t, c.otherTTLs(s.Leases)); err != nil {
			return err
		}
		if err := c.grant(t, s.Leases); err != nil {
			return err
		}
		if err := c.fill(t, keys, size, opts.Progress); err != nil {
			return err
		}
		c.ahead = s.Revision
		c.reach(s.Revision)
		return nil
	})
}

// survey measures a snapshot, and checks that it continues the copy's history.
func (c *Copy) survey(t *background.Task, s *load.Snapshot, keys liveKeys) (Size, error) {
	size, pacer := Size{Revision: s.Revision, Leases: int64(len(s.Leases))}, c.node.Pacer(t)
	check := continuity{compacted: s.Compacted}
	if check.copied, _ = c.Checkpoint(); check.copied > 0 {
		check.copy = c.listing(t, 0)
	}
	if s.Lineage == load.Restored && check.copied > 0 && s.Compacted > check.copied {
		return size, fmt.Errorf("%w: the source was restored or replaced, and is compacted past the tenant's revision %d", ingest.ErrDiverged, check.copied)
	}
	if err := keys.each(func(key importmark.Change) error {
		pacer.Rest()
		if key.Version > 0 {
			size.Keys++
			size.Bytes += int64(len(key.Key) + len(key.Value))
		}
		return cmp.Or(t.Context().Err(), check.next(key))
	}); err != nil {
		return size, err
	}
	return size, check.finish()
}

// prepare leaves a tenant that is loading, in a cluster whose revision is above the source's.
func (c *Copy) prepare(t *background.Task, size Size, how Circumstances) error {
	renumber := false
	if err := c.permitted(t, func(closed *placementpb.Tenant, _ uint64) error {
		if err := cmp.Or(c.node.CheckRoom(closed, size), c.node.CheckEmpty(t, closed)); err != nil {
			return err
		}
		if how.Unattended && c.jumps(closed, size.Revision) {
			return jumped(size.Revision, closed.ImportCeiling)
		}
		keeps := c.keepsRevisions(closed)
		if copied, _ := c.Checkpoint(); !keeps && copied > 0 && size.Revision <= closed.ImportCeiling {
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

// fill writes the differences from a snapshot.
func (c *Copy) fill(t *background.Task, keys liveKeys, size Size, report func(load.Progress)) error {
	loader, pacer := c.replacer(t, size.Revision), c.node.Pacer(t)
	progress, reported := load.Progress{Stage: load.Applying, Total: size.Bytes}, int64(-reportBytes)
	if err := keys.each(func(key importmark.Change) error {
		if key.Version == 0 {
			return nil
		}
		if progress.Done += int64(len(key.Key) + len(key.Value)); progress.Done-reported >= reportBytes {
			reported = progress.Done
			report(progress)
		}
		pacer.Rest()
		return loader.Add(key)
	}); err != nil {
		return err
	}
	return loader.Finish()
}

// replacer returns a loader that makes the tenant's keys those that it is given. None is above a revision.
func (c *Copy) replacer(t *background.Task, revision int64) *bulkload.Loader {
	return &bulkload.Loader{MaxKeys: txnKeys, Existing: c.listing(t, 0), Differences: true, Commit: func(batch []importmark.Change) error {
		if err := c.nameLeases(t, batch, revision); err != nil {
			return err
		}
		return c.commit(t, batch)
	}}
}

// listing returns the tenant's keys at a revision of the cluster, or with 0 the current ones.
func (c *Copy) listing(t *background.Task, local int64) *bulkload.Listing {
	return bulkload.NewListing([]byte{0}, func(from []byte, limit int64) (*pb.RangeResponse, error) {
		page, err := c.read(t, &pb.RangeRequest{Key: from, RangeEnd: []byte{0}, Limit: limit}, local)
		if _, large := errors.AsType[*router.ResponseTooLargeError](err); large {
			return nil, fmt.Errorf("%w: %w", bulkload.ErrPageTooLarge, err)
		}
		if err == nil { // A load may write nothing, and its checkpoint must still follow all earlier writes.
			c.written = max(c.written, page.Header.GetRevision())
		}
		return page, err
	})
}

// liveKeys has a snapshot's versions by key. A record is the version's position in the snapshot, its create
// revision, revision, number and lease, and then its value. A tombstone has the number 0.
type liveKeys struct{ *scratch.Sorter }

func (k liveKeys) read(t *background.Task, s *load.Snapshot, pacer *pacing.Pacer) error {
	var record []byte
	var position int64
	return s.Versions(func(v *mvcc.Version) error {
		pacer.Rest()
		numbers := [...]int64{position, v.CreateRevision, v.Revision, v.Number, v.Lease}
		if v.Tombstone {
			numbers = [...]int64{position, 0, v.Revision, 0, 0}
		}
		record, position = record[:0], position+1
		for _, n := range numbers {
			record = binary.BigEndian.AppendUint64(record, uint64(n))
		}
		record = append(record, v.Value...)
		return cmp.Or(t.Context().Err(), k.Add(v.Key, record))
	})
}

// each visits the newest version of each key, which may be its deletion. Its bytes are valid during the call.
func (k liveKeys) each(visit func(importmark.Change) error) error {
	var key, newest []byte
	field := func(record []byte, i int) int64 { return int64(binary.BigEndian.Uint64(record[8*i:])) }
	flush := func() error {
		if newest == nil {
			return nil
		}
		return visit(importmark.Change{
			Key: key, CreateRevision: field(newest, 1), ModRevision: field(newest, 2), Version: field(newest, 3), Lease: field(newest, 4), Value: newest[8*5:],
		})
	}
	if err := k.Each(func(next, record []byte) (err error) {
		if newest == nil || !bytes.Equal(next, key) {
			err = flush()
		} else if field(record, 0) < field(newest, 0) {
			return nil
		}
		key, newest = append(key[:0], next...), append(newest[:0], record...)
		return err
	}); err != nil {
		return err
	}
	return flush()
}
