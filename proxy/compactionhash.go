package proxy

import (
	"context"
	"errors"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proxy/router"
)

// preferCompactionHash takes the outcome of hashing the keyspace at rev. If a recent compaction
// was at rev, it returns the hash from before that compaction instead, as etcd does. No such
// hash is taken while there are floors (R15).
func (s *maintenanceServer) preferCompactionHash(ctx context.Context, rev int64, h router.Hash, err error) (router.Hash, error) {
	compacted := errors.Is(err, mvcc.ErrCompacted) || err == nil && rev >= 0 && rev <= h.Compacted
	if !compacted || s.Guard.HasFloors(s.Guard.View()) {
		return h, err
	}
	before, lookupErr := s.Storage.CompactionHash(ctx, rev, h.Compacted)
	if lookupErr != nil {
		return router.Hash{}, lookupErr
	}
	if before == nil {
		return h, err
	}
	return router.Hash{Hash: before.Hash, Revision: h.Revision, HashRevision: rev, Compacted: before.Previous}, nil
}
