package online

import (
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/proto/importmark"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	// txnKeys is the default of --max-txn-ops.
	txnKeys = 128
	// grantsInFlight leases are granted at a time.
	grantsInFlight = 64
)

// importWriter writes a source into a tenant that is loading, as root.
type importWriter struct {
	attempt
	tenant *placementpb.Tenant
	// progress is told the keys that are written, and jump is as in ImportResult.
	progress      func(keys int64)
	written, jump int64
	// witness is a key that this attempt had written by the revision witnessed, or nil.
	witness   []byte
	witnessed int64
}

func (w *importWriter) write(ctx context.Context, s *ImportSource) error {
	for leases := range slices.Chunk(s.Leases, grantsInFlight) {
		var grants errgroup.Group
		for _, l := range leases {
			grants.Go(func() error { return w.grant(ctx, l.ID, l.TTL) })
		}
		if err := grants.Wait(); err != nil {
			return err
		}
	}
	commit := func(batch []importmark.Change) error { return w.commit(ctx, batch) }
	loader := &tenancy.BulkLoader{MaxKeys: txnKeys, Commit: func(batch []importmark.Change) error { return tenancy.InHalves(batch, commit, tenancy.ExceedsLimits) }}
	if err := s.each(ctx, loader.Add); err != nil {
		return err
	}
	return loader.Finish()
}

func (w *importWriter) grant(ctx context.Context, id, ttl int64) error {
	stored := tenancy.LeaseMappingOf(w.tenant).Stored(id)
	_, err := importCall(ctx, w.ImportTarget, pb.NewLeaseClient(w.Conn).LeaseGrant, tenancy.WithLeaseOwner(&pb.LeaseGrantRequest{ID: stored, TTL: ttl}, tenancy.LeaseOwnerToRecord(w.tenant, stored)))
	if rpctypes.Error(err) == rpctypes.ErrLeaseExist { // a repeat
		return nil
	}
	return err
}

// commit writes keys in one transaction. An attempt writes each key once, so even a late repeat changes nothing.
func (w *importWriter) commit(ctx context.Context, batch []importmark.Change) error {
	txn, imported := tenancy.CutoverTarget(w.tenant).Txn(batch)
	resp, err := importCall(ctx, w.ImportTarget, pb.NewKVClient(w.Conn).Txn, imported.Mark(txn))
	if len(batch) == 1 && tenancy.ExceedsLimits(err) {
		return status.Errorf(codes.FailedPrecondition, "key %.200q is too large for the cluster; raise its --max-request-bytes", batch[0].Key)
	} else if err != nil {
		return err
	}
	w.witness, w.witnessed = slices.Concat(w.tenant.Prefix, batch[0].Key), resp.GetHeader().GetRevision()
	w.written += int64(len(batch))
	w.progress(w.written)
	return nil
}

// survived reports whether the tenant has opened at a revision with what this attempt wrote. One key or lease
// tells, because any other attempt removes them all first.
func (w *importWriter) survived(ctx context.Context, s *ImportSource, revision int64) bool {
	switch {
	case w.witness != nil:
		found, err := importCall(ctx, w.ImportTarget, pb.NewKVClient(w.Conn).Range, &pb.RangeRequest{Key: w.witness, Revision: revision, KeysOnly: true})
		return err == nil && len(found.Kvs) == 1 && found.Kvs[0].ModRevision <= w.witnessed
	case len(s.Leases) > 0:
		l, err := importCall(ctx, w.ImportTarget, pb.NewLeaseClient(w.Conn).LeaseTimeToLive, &pb.LeaseTimeToLiveRequest{ID: tenancy.LeaseMappingOf(w.tenant).Stored(s.Leases[0].ID)})
		return err == nil && l.GrantedTTL > 0
	}
	return true
}
