package past

import (
	"bytes"
	"context"
	"errors"
	"io"
	"iter"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/internal/tenancy/bulkload"
	"github.com/hawser-kv/hawser/mvcc"
)

// comparing is the stage in which the keys of two revisions are read.
const comparing backup.Stage = "comparing"

// minMeteredKeys is the number of keys below which they are read too quickly for a progress bar.
const minMeteredKeys = 50_000

// maxPageBytes ends a page of keys.
const maxPageBytes = 4 << 20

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
		count, err := s.count(ctx, revision)
		if err != nil {
			return err
		}
		m.total += count
		first, end := s.cfg.Keys.interval()
		_, err = bulkload.NewListing(first, func(from []byte, limit int64) (*pb.RangeResponse, error) {
			page, err := call(ctx, s, s.readPage, &pb.RangeRequest{Key: from, RangeEnd: end, Revision: revision, Limit: limit})
			m.advance(int64(len(page.GetKvs())))
			return page, err
		}).Seek(nil, visit)
		return err
	}
}

// count returns the number of keys at a revision that the cluster has.
func (s *Source) count(ctx context.Context, revision int64) (int64, error) {
	key, end := s.cfg.Keys.interval()
	found, err := call(ctx, s, pb.NewKVClient(s.cfg.Conn).Range, &pb.RangeRequest{Key: key, RangeEnd: end, Revision: revision, CountOnly: true})
	return found.GetCount(), err
}

// readPage is a Range that ends after about maxPageBytes. A limit bounds only the keys, whose values may have any size.
func (s *Source) readPage(ctx context.Context, request *pb.RangeRequest, opts ...grpc.CallOption) (*pb.RangeResponse, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := pb.NewKVClient(s.cfg.Conn).RangeStream(ctx, request, opts...)
	if err != nil {
		return nil, err
	}
	page := new(pb.RangeResponse)
	for size := 0; size < maxPageBytes || page.Header != nil; { // Only the last chunk has a header.
		m, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return page, nil
		} else if err != nil {
			return nil, err
		}
		chunk := m.GetRangeResponse()
		page.Kvs = append(page.Kvs, chunk.GetKvs()...)
		page.Header, page.More = chunk.GetHeader(), chunk.GetMore()
		size += proto.Size(chunk)
	}
	page.More = true
	return page, nil
}

func (s *Source) savedState(ctx context.Context, revision int64, checkReaders bool, visit func(*mvccpb.KeyValue) error) error {
	b, err := s.listBackups(ctx)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(b.own, func(own *archive.Backup) bool {
		return b.first[own] <= revision && revision <= own.Last().Revision
	}) {
		return s.notKept(revision, revision)
	}
	point, err := (&archive.Catalog{Backups: b.own}).Find(archive.Selector{Revision: revision, Keys: s.cfg.Keys.inBackup()})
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
