package past

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
)

// comparing is the stage in which the keys of two revisions are read.
const comparing backup.Stage = "comparing"

// minMeteredKeys is the number of keys below which they are read too quickly for a progress bar.
const minMeteredKeys = 50_000

// maxPageBytes ends a page of keys.
const maxPageBytes = 4 << 20

// scan visits keys in ascending order. A key-value is valid during the call.
type scan = func(visit func(*mvccpb.KeyValue) error) error

// state returns the keys at a revision. checkReaders applies to keys that come from a backup.
func (s *Source) state(ctx context.Context, revision int64, m *meter, checkReaders bool) scan {
	if revision < s.cluster.OldestState {
		return func(visit func(*mvccpb.KeyValue) error) error {
			return s.withSaved(ctx, revision, checkReaders, func(sorted *backup.Restore) error {
				var kv mvccpb.KeyValue
				return sorted.LiveKeys(ctx, func(v *mvcc.Version, _ int64) error {
					v.KeyValue(&kv)
					return visit(&kv)
				})
			})
		}
	}
	return func(visit func(*mvccpb.KeyValue) error) error {
		count, err := s.count(ctx, revision)
		if err != nil {
			return err
		}
		m.total += count
		for _, keys := range s.cover.spans {
			if s.cover.exact {
				err = s.list(ctx, keys, revision, m, visit)
			} else {
				err = s.listSelected(ctx, keys, revision, m, visit)
			}
			if err != nil {
				return err
			}
		}
		return nil
	}
}

// list visits all keys of a span at a revision that the cluster has. m may be nil.
func (s *Source) list(ctx context.Context, keys span, revision int64, m *meter, visit func(*mvccpb.KeyValue) error) error {
	first, end := interval(keys)
	_, err := tenancy.NewListing(first, func(from []byte, limit int64) (*pb.RangeResponse, error) {
		page, err := call(ctx, s, s.readPage, &pb.RangeRequest{Key: from, RangeEnd: end, Revision: revision, Limit: limit})
		m.advance(int64(len(page.GetKvs())))
		return page, err
	}).Seek(nil, visit)
	return err
}

// listSelected is list for a span that has other keys too. It looks at a page of keys without their values, reads
// the part of it that has selected keys, and skips what the selectors rule out.
func (s *Source) listSelected(ctx context.Context, keys span, revision int64, m *meter, visit func(*mvccpb.KeyValue) error) error {
	isSelected := func(kv *mvccpb.KeyValue) bool { return s.cfg.Keys.Includes(kv.Key) }
	for from, ok := s.cfg.Keys.next(keys.Start); ok && keys.Contains(from); from, ok = s.cfg.Keys.next(from) {
		key, end := interval(span{Start: from, End: keys.End})
		page, err := call(ctx, s, s.readPage, &pb.RangeRequest{Key: key, RangeEnd: end, Revision: revision, Limit: keysPerGet, KeysOnly: true})
		if err != nil || len(page.Kvs) == 0 {
			return err
		}
		m.advance(int64(len(page.Kvs)))
		from = successor(page.Kvs[len(page.Kvs)-1].Key)
		if selected := slices.DeleteFunc(page.Kvs, func(kv *mvccpb.KeyValue) bool { return !isSelected(kv) }); len(selected) > 0 {
			err = s.list(ctx, span{Start: selected[0].Key, End: successor(selected[len(selected)-1].Key)}, revision, nil, func(kv *mvccpb.KeyValue) error {
				if !isSelected(kv) {
					return nil
				}
				return visit(kv)
			})
		}
		if err != nil || !page.More {
			return err
		}
	}
	return nil
}

// count returns the number of keys in the spans, at a revision that the cluster has.
func (s *Source) count(ctx context.Context, revision int64) (count int64, _ error) {
	for _, keys := range s.cover.spans {
		key, end := interval(keys)
		found, err := s.Range(ctx, &pb.RangeRequest{Key: key, RangeEnd: end, Revision: revision, CountOnly: true})
		if err != nil {
			return 0, err
		}
		count += found.Count
	}
	return count, nil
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

// withSaved sorts the backups' versions of the keys up to a revision, for a function that reads them. Errors: ErrNotKept.
func (s *Source) withSaved(ctx context.Context, revision int64, checkReaders bool, read func(*backup.Restore) error) error {
	b, err := s.backupsUpTo(ctx, revision)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(b.kept, func(kept [2]int64) bool { return kept[0] <= revision && revision <= kept[1] }) {
		return s.notKept(revision, revision)
	}
	point, err := (&archive.Catalog{Backups: b.own}).Find(archive.Selector{Revision: revision, Keys: s.cover.inBackup()})
	if err != nil {
		return err
	}
	sorted, err := backup.NewPartialRestore(ctx, point, s.cfg.Keys.Includes, s.cfg.Space, backup.RestoreOptions{Progress: func(stage backup.Stage, fraction float64) {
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
	return read(sorted)
}

// deleted returns the keys that were deleted after a revision, up to another. Errors: ErrNotKept.
func (s *Source) deleted(ctx context.Context, after, upTo int64) scan {
	return func(visit func(*mvccpb.KeyValue) error) error {
		keys := s.newSorter()
		defer keys.Close()
		err := s.Changes(ctx, ChangesOptions{After: after, UpTo: upTo, DeletesOnly: true}, func(c Change) error { return keys.Add(c.Key, nil) })
		if errors.Is(err, ErrNotKept) {
			return fmt.Errorf("it is unknown which keys were deleted after revision %d, because %w", after, err)
		} else if err != nil {
			return err
		}
		var kv mvccpb.KeyValue
		return keys.Each(func(key, _ []byte) error {
			kv.Key = key
			return visit(&kv)
		})
	}
}
