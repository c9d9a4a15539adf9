package tenantimport

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/backup/etcdfile"
	"github.com/hawser-kv/hawser/internal/importmark"
	"github.com/hawser-kv/hawser/internal/leaseowner"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	// A transaction has at most txnKeys keys, and at most txnBytes unless it has only one.
	txnKeys, txnBytes = 128, 256 << 10
	// grantsInFlight leases are granted at a time.
	grantsInFlight = 64
)

// writer writes a source into a tenant that is loading, as root.
type writer struct {
	attempt
	tenant *placementpb.Tenant
	// batch has the keys of the next transaction.
	batch      []importmark.Change
	batchBytes int
	written    int64
	// witness is a key that this attempt had written by the revision witnessed, or nil.
	witness   []byte
	witnessed int64
}

func (w *writer) write(ctx context.Context, s *Source) error {
	for leases := range slices.Chunk(s.Leases, grantsInFlight) {
		errs := make([]error, len(leases))
		var grants sync.WaitGroup
		for i, l := range leases {
			grants.Go(func() { errs[i] = w.grant(ctx, l) })
		}
		grants.Wait()
		if err := cmp.Or(errs...); err != nil {
			return err
		}
	}
	if err := s.each(func(c importmark.Change) error { return w.add(ctx, c) }); err != nil {
		return err
	}
	return w.flush(ctx)
}

func (w *writer) grant(ctx context.Context, l etcdfile.Lease) error {
	stored := leaseowner.Mapping(w.tenant).Stored(l.ID)
	_, err := call(ctx, w.Target, pb.NewLeaseClient(w.Conn).LeaseGrant, leaseowner.With(&pb.LeaseGrantRequest{ID: stored, TTL: l.TTL}, leaseowner.ToRecord(w.tenant, stored)))
	if rpctypes.Error(err) == rpctypes.ErrLeaseExist { // a repeat
		return nil
	}
	return err
}

// add copies a key into the batch, after writing that if it is full.
func (w *writer) add(ctx context.Context, c importmark.Change) error {
	c.Key, c.Value = bytes.Clone(c.Key), bytes.Clone(c.Value)
	size := len(w.tenant.Prefix) + len(c.Key) + len(c.Value)
	if len(w.batch) == txnKeys || w.batchBytes+size > txnBytes {
		if err := w.flush(ctx); err != nil {
			return err
		}
	}
	w.batch, w.batchBytes = append(w.batch, c), w.batchBytes+size
	return nil
}

// flush writes and empties the batch.
func (w *writer) flush(ctx context.Context) error {
	if len(w.batch) == 0 {
		return nil
	}
	if err := w.commit(ctx, w.batch); err != nil {
		return err
	}
	if w.written += int64(len(w.batch)); w.Progress != nil {
		w.Progress(w.written)
	}
	w.batch, w.batchBytes = w.batch[:0], 0
	return nil
}

// commit writes keys in one transaction, or in several if the server takes fewer operations. An attempt writes
// each key once, so even a late repeat changes nothing.
func (w *writer) commit(ctx context.Context, batch []importmark.Change) error {
	txn := importmark.Txn(w.id, w.tenant.Prefix, leaseowner.Mapping(w.tenant), batch)
	resp, err := call(ctx, w.Target, pb.NewKVClient(w.Conn).Txn, txn)
	switch known := rpctypes.Error(err); {
	case known == rpctypes.ErrTooManyOps && len(batch) > 1:
		if err := w.commit(ctx, batch[:len(batch)/2]); err != nil {
			return err
		}
		return w.commit(ctx, batch[len(batch)/2:])
	case status.Code(err) == codes.ResourceExhausted && !errors.As(known, new(rpctypes.EtcdError)): // gRPC's own limit
		return status.Errorf(codes.FailedPrecondition, "key %.200q is too large for the cluster; raise its --max-request-bytes", batch[0].Key)
	case err == nil:
		w.witness, w.witnessed = slices.Concat(w.tenant.Prefix, batch[0].Key), resp.GetHeader().GetRevision()
	}
	return err
}

// survived reports whether the tenant has opened at a revision with what this attempt wrote. One key or lease
// tells, because any other attempt removes them all first.
func (w *writer) survived(ctx context.Context, s *Source, revision int64) bool {
	switch {
	case w.witness != nil:
		found, err := call(ctx, w.Target, pb.NewKVClient(w.Conn).Range, &pb.RangeRequest{Key: w.witness, Revision: revision, KeysOnly: true})
		return err == nil && len(found.Kvs) == 1 && found.Kvs[0].ModRevision <= w.witnessed
	case len(s.Leases) > 0:
		l, err := call(ctx, w.Target, pb.NewLeaseClient(w.Conn).LeaseTimeToLive, &pb.LeaseTimeToLiveRequest{ID: leaseowner.Mapping(w.tenant).Stored(s.Leases[0].ID)})
		return err == nil && l.GrantedTTL > 0
	}
	return true
}
