package past

import (
	"bytes"
	"context"
	"errors"
	"iter"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/internal/tenancy/bulkload"
	"github.com/hawser-kv/hawser/mvcc"
)

// comparing is the stage in which the keys of two revisions are read.
const comparing backup.Stage = "comparing"

// minMeteredKeys is the number of keys below which they are read too quickly for a progress bar.
const minMeteredKeys = 50_000

// scan visits keys in ascending order. A key-value is valid during the call.
type scan func(visit func(*mvccpb.KeyValue) error) error

// cursor reads a scan one key at a time, so that several can be merged. The zero value has no keys.
type cursor struct {
	// head is nil at the end, and after an error.
	head *mvccpb.KeyValue
	err  error
	next func() (*mvccpb.KeyValue, bool)
	stop func()
}

var errStopped = errors.New("the cursor is closed")

func newCursor(each scan) *cursor {
	c := new(cursor)
	c.next, c.stop = iter.Pull(func(yield func(*mvccpb.KeyValue) bool) {
		c.err = each(func(kv *mvccpb.KeyValue) error {
			if !yield(kv) {
				return errStopped
			}
			return nil
		})
	})
	c.advance()
	return c
}

func (c *cursor) advance() { c.head, _ = c.next() }

// seek passes the keys below one, and returns that key if the scan has it.
func (c *cursor) seek(key []byte) *mvccpb.KeyValue {
	for c.head != nil && bytes.Compare(c.head.Key, key) < 0 {
		c.advance()
	}
	if c.head != nil && bytes.Equal(c.head.Key, key) {
		return c.head
	}
	return nil
}

func (c *cursor) close() {
	if c.stop != nil {
		c.stop()
	}
}

// stateMeter reports the progress of the scans of one comparison.
type stateMeter struct {
	progress    func(backup.Stage, float64)
	done, total int64
}

func (m *stateMeter) advance(keys int64) {
	if m.done += keys; m.total >= minMeteredKeys {
		m.progress(comparing, min(float64(m.done)/float64(m.total), 1))
	}
}

// state returns the keys at a revision. checkReaders applies to keys that come from a backup.
func (s *Source) state(ctx context.Context, revision int64, m *stateMeter, checkReaders bool) scan {
	if revision < s.cluster.OldestState {
		return func(visit func(*mvccpb.KeyValue) error) error {
			return s.savedState(ctx, revision, checkReaders, visit)
		}
	}
	return func(visit func(*mvccpb.KeyValue) error) error {
		first, end := s.cfg.Keys.interval()
		kv, counted := pb.NewKVClient(s.cfg.Conn), false
		_, err := bulkload.NewListing(first, func(from []byte, limit int64) (*pb.RangeResponse, error) {
			page, err := call(ctx, s, kv.Range, &pb.RangeRequest{Key: from, RangeEnd: end, Revision: revision, Limit: limit})
			if !counted {
				m.total += page.GetCount()
				counted = true
			}
			m.advance(int64(len(page.GetKvs())))
			return page, err
		}).Seek(nil, visit)
		return err
	}
}

func (s *Source) savedState(ctx context.Context, revision int64, checkReaders bool, visit func(*mvccpb.KeyValue) error) error {
	b, err := s.listBackups(ctx)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(b.own, func(own *archive.Backup) bool {
		return own.FirstRevision() <= revision && revision <= own.Last().Revision
	}) {
		return s.notKept(revision, revision)
	}
	point, err := (&archive.Catalog{Backups: b.own}).Find(archive.Selector{Revision: revision})
	if err != nil {
		return err
	}
	sorted, err := backup.NewPrefixRestore(ctx, point, s.cfg.Keys.Key, s.cfg.Space, backup.RestoreOptions{Progress: func(stage backup.Stage, fraction float64) {
		if stage == backup.Reading && point.Size() >= minMeteredBytes {
			s.cfg.Progress(stage, fraction)
		}
	}})
	if err != nil {
		return err
	}
	defer sorted.Close()
	if checkReaders {
		if err := s.online().CheckReaders(ctx, point, sorted, s.cfg.Warn); err != nil {
			return err
		}
	}
	var kv mvccpb.KeyValue
	return sorted.LiveKeys(ctx, func(v *mvcc.Version, _ int64) error {
		if !s.cfg.Keys.include(v.Key) {
			return nil
		}
		v.KeyValue(&kv)
		return visit(&kv)
	})
}

// deleted returns the keys that were deleted after a revision, up to another. It leaves out compacted
// revisions that no backup has.
func (s *Source) deleted(ctx context.Context, after, upTo int64) scan {
	return func(visit func(*mvccpb.KeyValue) error) error {
		keys := s.newSorter()
		defer keys.Close()
		opts := ChangesOptions{After: after, UpTo: upTo, deletesOnly: true}
		add := func(c Change) error { return keys.Add(c.Key, nil) }
		err := s.Changes(ctx, opts, add)
		if errors.Is(err, ErrNotKept) {
			opts.After = s.cluster.OldestChange - 1
			err = s.Changes(ctx, opts, add)
		}
		if err != nil {
			return err
		}
		var kv mvccpb.KeyValue
		return keys.Each(func(key, _ []byte) error {
			kv.Key = key
			return visit(&kv)
		})
	}
}
