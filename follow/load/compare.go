package load

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/importmark"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	// spreadKeys is the number of consecutive keys that get the same revision when any will do.
	spreadKeys = 4096
	// pageKeys bounds a page of the follower's keys, and so what a scan reads ahead.
	pageKeys = 4096
)

// comparison joins the follower's keys with the snapshot's. It checks that the follower can be an
// earlier state of the source, and plans the way across the revisions that the source has compacted.
type comparison struct {
	snapshot *Snapshot
	plan     *plan
	// applied is the follower's revision.
	applied int64
	// interrupted means that the follower's keys are those of a load that has not crossed the
	// compacted revisions yet.
	interrupted bool

	// compacted has the revision at which the snapshot is compacted for each key.
	compacted mvcc.Thresholds

	// tenants are the snapshot's.
	tenants *placementpb.TenantSet
	// newer measures the snapshot's versions above applied. appliedBytes is the size of those that the plan covers, and
	// sortedBytes that of the sorted records.
	newer                     sizeEstimate
	appliedBytes, sortedBytes int64
	// spread counts the calls of anyRevision.
	spread int64
	// replaced has the follower's keys that the source has deleted or changed in its compacted revisions, or has lost.
	replaced LossError
	// outcounted is set if a key has gained more versions than the source has revisions above applied. A revision puts
	// a key at most once, so the source has another history.
	outcounted bool
}

// run reads the snapshot once, and fills the plan. It sorts the keys, unless they come in order.
func (c *comparison) run(t *background.Task, w Writer, opts Options) error {
	if c.snapshot.ByKey != nil {
		return opts.During(t.Context(), Comparing, c.snapshot.Bytes, func(step Step) error {
			return c.joinAll(t, w, opts, func(visit func(*mvcc.Version) error) error { return c.shorten(c.snapshot.ByKey, step, visit) })
		})
	}
	sorter := opts.newSorter()
	defer sorter.Close() // Only scratch space is at stake.
	if err := opts.During(t.Context(), Reading, c.snapshot.Bytes, func(step Step) error { return c.sortByKey(sorter, step) }); err != nil {
		return err
	}
	return opts.During(t.Context(), Comparing, c.sortedBytes, func(step Step) error {
		return c.joinAll(t, w, opts, func(visit func(*mvcc.Version) error) error {
			var v mvcc.Version
			return sorter.Each(func(key, row []byte) error {
				if err := cmp.Or(v.DecodeRow(key, row), step(len(key)+len(row))); err != nil {
					return err
				}
				return visit(&v)
			})
		})
	})
}

// versions visits some versions, each of which is valid during its visit.
type versions = func(visit func(*mvcc.Version) error) error

// joinAll joins the follower's keys with the results of shorten, which come in key order and with a key's newest first.
func (c *comparison) joinAll(t *background.Task, w Writer, opts Options, each versions) error {
	local := tenancy.NewListing([]byte{0}, func(from []byte, _ int64) (*pb.RangeResponse, error) {
		return localPage(t, w, from, opts.BatchLimit())
	})
	onlyLocal := func(kv *mvccpb.KeyValue) error { return c.join(kv, nil) }
	var lastKey []byte
	err := each(func(v *mvcc.Version) error {
		switch order := bytes.Compare(v.Key, lastKey); {
		case order < 0:
			return errUnordered
		case order == 0:
			return c.omit(v) // The source's compaction has not removed it yet.
		}
		lastKey = append(lastKey[:0], v.Key...)
		kv, err := local.Seek(v.Key, onlyLocal)
		if err != nil {
			return err
		}
		return c.join(kv, v)
	})
	if err == nil {
		_, err = local.Seek(nil, onlyLocal)
	}
	return err
}

// localPage reads about pageBytes of the follower's live keys.
func localPage(t *background.Task, w Writer, from []byte, pageBytes int) (*pb.RangeResponse, error) {
	page := new(pb.RangeResponse)
	return page, w.View(t, []mvcc.Access{{Start: from}}, func(v mvcc.View) error {
		page.Reset()
		size := 0
		return v.Scan(from, nil, mvcc.ScanOptions{Limit: pageKeys, Plain: true}, func(kv *mvccpb.KeyValue) (bool, error) {
			page.Kvs, size = append(page.Kvs, kv), size+len(kv.Key)+len(kv.Value)+VersionWeight
			page.More = size >= pageBytes || len(page.Kvs) == pageKeys
			return !page.More, nil
		})
	})
}

// sortByKey sorts the results of shorten, newest first within a key.
func (c *comparison) sortByKey(sorter *scratch.Sorter, step Step) error {
	var key, row []byte
	return c.shorten(c.snapshot.Versions, step, func(v *mvcc.Version) error {
		key, row = v.AppendRow(key[:0], row[:0])
		c.sortedBytes += int64(len(key) + len(row))
		return sorter.Add(key, row)
	})
}

// shorten measures all versions, and visits those up to the follower's revision or the compacted one, whichever is
// higher. A value is replaced by its hash if the follower must have it, and dropped otherwise.
func (c *comparison) shorten(each versions, step Step, visit func(*mvcc.Version) error) error {
	var short mvcc.Version
	var sum [sha256.Size]byte
	return each(func(v *mvcc.Version) error {
		n := len(v.Key) + len(v.Value)
		if v.Revision > c.applied {
			c.newer.add(v)
		}
		if v.Revision > c.applied && v.Revision <= c.plan.through {
			c.appliedBytes += int64(n)
		}
		if err := step(n); err != nil || v.Revision > max(c.applied, c.compacted.At(v.Key)) {
			return err
		}
		short = *v
		if short.Value = nil; v.Revision <= c.applied && !v.Tombstone {
			sum = sha256.Sum256(v.Value)
			short.Value = sum[:]
		}
		return visit(&short)
	})
}

// join takes a key as the follower has it, and its newest sorted version. Either may be nil.
func (c *comparison) join(local *mvccpb.KeyValue, head *mvcc.Version) error {
	if local != nil && !c.interrupted && c.snapshot.Skipped.contains(local.ModRevision) {
		return c.diverged(local.Key, "was written here at revision %d, which the source skipped", local.ModRevision)
	}
	if local != nil && (head == nil || head.Revision > c.applied) {
		if c.replaced.Keys == 0 {
			c.replaced.First = local.Key
		}
		c.replaced.Keys++
	}
	switch {
	case head == nil || head.Tombstone:
		return c.joinDeleted(local, head)
	case head.CreateRevision > c.applied:
		return c.joinCreated(local, head)
	case head.Revision > c.applied && c.importedSince(head):
		return c.plan.add(edit{Place: head.Place, phase: instead, placeholder: true})
	case local == nil:
		return c.diverged(head.Key, "is missing here, but has existed at the source since revision %d", head.CreateRevision)
	case local.CreateRevision != head.CreateRevision:
		return c.diverged(head.Key, "was created here at revision %d, and at the source at %d", local.CreateRevision, head.CreateRevision)
	case head.Revision > c.applied && local.Version < head.Number:
		if !c.interrupted && head.Number-local.Version > head.Revision-c.applied {
			c.outcounted = true
		}
		return nil
	case local.ModRevision != head.Revision || local.Version != head.Number:
		return c.diverged(head.Key, "has version %d of revision %d here, and version %d of revision %d at the source",
			local.Version, local.ModRevision, head.Number, head.Revision)
	}
	if sum := sha256.Sum256(local.Value); local.Lease != head.Lease || !bytes.Equal(sum[:], head.Value) {
		return c.diverged(head.Key, "has another value or lease at the source in revision %d", head.Revision)
	}
	return nil
}

// importedSince reports whether the source may have imported a key after the follower's revision (R18). Its create
// revision then says nothing about what the follower has.
func (c *comparison) importedSince(head *mvcc.Version) bool {
	t := tenancy.TenantAt(c.tenants, head.Key)
	return head.Origin != importmark.Ordinary || head.CreateRevision <= t.GetImportCeiling() && (t.Import != nil || t.Created > c.applied)
}

// joinDeleted is join for a key that does not exist at the source.
func (c *comparison) joinDeleted(local *mvccpb.KeyValue, tombstone *mvcc.Version) error {
	key := local.GetKey()
	if tombstone != nil {
		key = tombstone.Key
	}
	compacted := c.compacted.At(key)
	// An interrupted load may not have reached the revision that it chose for the deletion.
	if local != nil && (c.applied >= compacted || tombstone != nil && tombstone.Revision <= c.applied && !c.interrupted) {
		return c.diverged(local.Key, "exists here at revision %d, but not at the source", c.applied)
	}
	// A watch from the compacted revision sees its deletions, and a deletion needs a live key.
	if tombstone != nil && tombstone.Revision == compacted {
		if local != nil {
			return nil
		}
		if c.applied+1 < compacted {
			return c.plan.add(edit{Place: c.anyRevision(compacted), phase: after, placeholder: true, key: tombstone.Key})
		}
	}
	if tombstone != nil {
		if err := c.omit(tombstone); err != nil {
			return err
		}
	}
	if local == nil {
		return nil
	}
	return c.plan.add(edit{Place: c.anyRevision(compacted), phase: after, key: local.Key})
}

// joinCreated is join for a key that the source created after the follower's revision.
func (c *comparison) joinCreated(local *mvccpb.KeyValue, head *mvcc.Version) error {
	addAt := func(revision int64, placeholder bool) error {
		e := edit{Place: mvcc.Place{Revision: revision}, phase: after, placeholder: placeholder, key: head.Key}
		if revision == head.Revision {
			e.Sub, e.phase = head.Sub, before
		}
		return c.plan.add(e)
	}
	if local != nil {
		if head.Place == (mvcc.Place{Revision: c.applied + 1}) {
			return c.diverged(head.Key, "exists here at revision %d, but not at the source", c.applied)
		}
		if err := addAt(max(head.CreateRevision-1, c.applied+1), false); err != nil {
			return err
		}
	}
	if head.Number == 1 && head.Origin == importmark.Ordinary {
		return nil
	}
	return addAt(head.CreateRevision, true)
}

func (c *comparison) omit(v *mvcc.Version) error {
	if v.Revision <= c.applied {
		return nil
	}
	return c.plan.add(edit{Place: v.Place, phase: instead})
}

// anyRevision returns a revision between the follower's and a key's compacted one, or the compacted one
// if there is no other. It uses them in turn, because a revision is applied as one entry.
func (c *comparison) anyRevision(compacted int64) mvcc.Place {
	turn := c.spread / spreadKeys % max(compacted-c.applied-1, 1)
	c.spread++
	return mvcc.Place{Revision: c.applied + 1 + turn}
}

func (c *comparison) diverged(key []byte, format string, args ...any) error {
	err := fmt.Errorf("%w: key %.200q %s", ingest.ErrDiverged, key, fmt.Sprintf(format, args...))
	if c.snapshot.Skipped.contains(c.applied) && !c.interrupted {
		return fmt.Errorf("%w (%w)", ErrLostWrites, err)
	}
	return err
}
