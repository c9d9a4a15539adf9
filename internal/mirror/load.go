package mirror

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"maps"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/backup/scratch"
	"github.com/hawser-kv/hawser/follow/load"
	"github.com/hawser-kv/hawser/internal/importmark"
	"github.com/hawser-kv/hawser/internal/pacing"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	// sortBytes is the memory of a load's sort.
	sortBytes = 8 << 20
	// After each slice, bulk work rests for restShare times as long, up to maxRest, and longer while clients wait.
	slice, restShare, maxRest = time.Millisecond, 3, 100 * time.Millisecond
)

// Pacer returns the pacer for a task that downloads, loads or compares a whole source beside other tenants.
func (n *Node) Pacer(t *background.Task) *pacing.Pacer {
	return pacing.New(slice, t.Now, func(worked time.Duration) {
		t.Sleep(max(min(restShare*worked, maxRest), n.Admission.Yield(worked)))
	})
}

// Load replaces all that the tenant has with the live keys and the leases of a snapshot. It changes nothing, not
// even the cluster's revision, if they do not fit. opts.Progress is required.
func (c *Copy) Load(t *background.Task, s *load.Snapshot, opts load.Options) error {
	opts.Space.BesideServer = true
	keys := liveKeys{scratch.NewSorter(opts.Space, min(cmp.Or(opts.SortBytes, sortBytes), sortBytes))}
	defer keys.Close() // Only scratch space is at stake.
	opts.Progress(load.Progress{Stage: load.Reading})
	size, err := keys.read(t, s, c.node.Pacer(t))
	if err != nil {
		return err
	}
	return c.change(t, func() error {
		if err := c.clear(t, size); err != nil {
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

// clear leaves an empty tenant that is loading, in a cluster whose revision is far above the source's.
func (c *Copy) clear(t *background.Task, size Size) error {
	if size.Revision < c.Revision() {
		return load.ErrOldSnapshot
	}
	if err := c.permitted(t, func(closed *placementpb.Tenant, _ uint64) error {
		if err := cmp.Or(c.node.CheckRoom(closed, size), c.node.CheckEmpty(t, closed)); err != nil {
			return err
		}
		return c.step(t, closed, &placementpb.TenantChange{Action: placementpb.TenantChange_ACTION_LOAD_IMPORT, SourceRevision: size.Revision + importmark.Headroom})
	}); err != nil {
		return err
	}
	if err := c.permitted(t, func(closed *placementpb.Tenant, permit uint64) error {
		return c.commit(t, closed, &mvcc.Request{DeleteRange: &pb.DeleteRangeRequest{Key: closed.Prefix, RangeEnd: endOf(closed)}, Permit: permit})
	}); err != nil {
		return err
	}
	c.mu.Lock()
	c.checkpoints = []checkpoint{{}}
	c.mu.Unlock()
	return c.revoke(t, slices.Sorted(maps.Keys(c.leases)))
}

func (c *Copy) fill(t *background.Task, keys liveKeys, size Size, report func(load.Progress)) error {
	var batch []importmark.Change
	pacer := c.node.Pacer(t)
	progress, batchBytes := load.Progress{Stage: load.Applying, Total: size.Bytes}, int64(0)
	if err := keys.each(func(key importmark.Change) error {
		key.Key, key.Value = bytes.Clone(key.Key), bytes.Clone(key.Value)
		batch, batchBytes = append(batch, key), batchBytes+int64(len(key.Key)+len(key.Value))
		if len(batch) < txnKeys && batchBytes < txnBytes {
			return nil
		}
		if err := c.write(t, batch, size.Revision); err != nil {
			return err
		}
		progress.Done += batchBytes
		batch, batchBytes = nil, 0
		report(progress)
		pacer.Rest()
		return nil
	}); err != nil {
		return err
	}
	return c.write(t, batch, size.Revision)
}

// liveKeys has a snapshot's versions by key. A record is the version's position in the snapshot, its create
// revision, number and lease, and then its value. A tombstone has the number 0.
type liveKeys struct{ *scratch.Sorter }

func (k liveKeys) read(t *background.Task, s *load.Snapshot, pacer *pacing.Pacer) (Size, error) {
	var record []byte
	var position int64
	size := Size{Revision: s.Revision, Leases: int64(len(s.Leases))}
	if err := s.Versions(func(v *mvcc.Version) error {
		pacer.Rest()
		numbers := [...]int64{position, v.CreateRevision, v.Number, v.Lease}
		if v.Tombstone {
			clear(numbers[1:])
		}
		record, position = record[:0], position+1
		for _, n := range numbers {
			record = binary.BigEndian.AppendUint64(record, uint64(n))
		}
		record = append(record, v.Value...)
		return cmp.Or(t.Context().Err(), k.Add(v.Key, record))
	}); err != nil {
		return size, err
	}
	err := k.each(func(key importmark.Change) error {
		pacer.Rest()
		size.Keys, size.Bytes = size.Keys+1, size.Bytes+int64(len(key.Key)+len(key.Value))
		return t.Context().Err()
	})
	return size, err
}

// each visits the newest version of each live key. Its bytes are valid during the call.
func (k liveKeys) each(visit func(importmark.Change) error) error {
	var key, newest []byte
	field := func(record []byte, i int) int64 { return int64(binary.BigEndian.Uint64(record[8*i:])) }
	flush := func() error {
		if newest == nil || field(newest, 2) == 0 {
			return nil
		}
		return visit(importmark.Change{Key: key, CreateRevision: field(newest, 1), Version: field(newest, 2), Lease: field(newest, 3), Value: newest[8*4:]})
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
