package past

import (
	"bytes"
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
)

const (
	// keysPerGet is about how many keys a scan reads in the time of one get.
	keysPerGet = 256
	// maxFewBytes bounds the changed keys that are held in memory.
	maxFewBytes = 4 << 20
)

// changedIfFew returns the keys that were changed after a revision and up to another, in ascending order.
// few is false unless finding and getting them costs less than a scan of all keys. That of a namespace skips most.
func (s *Source) changedIfFew(ctx context.Context, after, upTo int64) (keys [][]byte, few bool, _ error) {
	if _, skips := s.cfg.Keys.only().(Namespace); skips || s.cfg.Keys.One() != nil || after < s.cluster.OldestState {
		return nil, false, nil
	}
	before, err := s.count(ctx, after)
	if err != nil {
		return nil, false, err
	}
	all, err := s.count(ctx, upTo)
	if err != nil {
		return nil, false, err
	}
	// The watch passes over every revision, and would wait until a large delete is written out.
	most := all / keysPerGet
	if most == 0 || upTo-after > all || max(all-before, before-all) > most {
		return nil, false, nil
	}
	size := 0
	err = s.watch(ctx, ChangesOptions{After: after, UpTo: upTo}, func(c Change) error {
		size += len(c.Key)
		if int64(len(keys)) == most || size > maxFewBytes {
			return errEnough
		}
		keys = append(keys, c.Key)
		return nil
	})
	if err != nil { // A scan may still work, as for a user who has reached a limit of watchers.
		return nil, false, ctx.Err()
	}
	slices.SortFunc(keys, bytes.Compare)
	return slices.CompactFunc(keys, bytes.Equal), true, nil
}

// stateOf returns some ascending keys at a revision that the cluster has.
func (s *Source) stateOf(ctx context.Context, keys [][]byte, revision int64) scan {
	return func(visit func(*mvccpb.KeyValue) error) error {
		for _, key := range keys {
			found, err := s.Range(ctx, &pb.RangeRequest{Key: key, Revision: revision})
			if err == nil && len(found.Kvs) > 0 {
				err = visit(found.Kvs[0])
			}
			if err != nil {
				return err
			}
		}
		return nil
	}
}
