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
	// batch has the stored keys that the next transaction creates. lease is the only one that it names, or 0.
	batch      []entry
	batchBytes int
	lease      int64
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
	if err := s.each(func(e entry) error { return w.add(ctx, e) }); err != nil {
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

// add takes the keys in the order of their creation. Those of different leases may be rivals for a lock, so they
// get different revisions.
func (w *writer) add(ctx context.Context, e entry) error {
	e.key, e.value = slices.Concat(w.tenant.Prefix, e.key), bytes.Clone(e.value)
	size := len(e.key) + len(e.value)
	if rival := e.lease != 0 && w.lease != 0 && e.lease != w.lease; rival || len(w.batch) == txnKeys || w.batchBytes+size > txnBytes {
		if err := w.flush(ctx); err != nil {
			return err
		}
		w.batch, w.batchBytes, w.lease = w.batch[:0], 0, 0
	}
	w.batch, w.batchBytes, w.lease = append(w.batch, e), w.batchBytes+size, cmp.Or(e.lease, w.lease)
	return nil
}

// flush writes the batch. Counts and compaction need every key to begin with version 1, and watchers expect one put
// of a key in a revision. So placeholders with versions 1 and n-1 precede version n, each in its own transaction.
func (w *writer) flush(ctx context.Context) error {
	var first, skipping, last []entry
	for _, e := range w.batch {
		if e.version <= 1 {
			first = append(first, e)
			continue
		}
		first, last = append(first, entry{key: e.key, version: 1}), append(last, e)
		if e.version > 2 {
			skipping = append(skipping, entry{key: e.key, value: []byte(importmark.Filler), version: e.version - 1})
		}
	}
	for _, puts := range [][]entry{first, skipping, last} {
		if err := w.commit(ctx, puts); err != nil {
			return err
		}
	}
	if w.written += int64(len(w.batch)); w.Progress != nil && len(w.batch) > 0 {
		w.Progress(w.written)
	}
	return nil
}

// commit writes keys in one transaction, or in several if the server takes fewer operations. The compare makes a
// repeat harmless.
func (w *writer) commit(ctx context.Context, batch []entry) error {
	if len(batch) == 0 {
		return nil
	}
	txn := &pb.TxnRequest{Compare: []*pb.Compare{{
		Key: batch[0].key, Target: pb.Compare_VERSION, Result: pb.Compare_LESS, TargetUnion: &pb.Compare_Version{Version: batch[0].version},
	}}}
	var versions []int64
	for _, e := range batch {
		put := &pb.PutRequest{Key: e.key, Value: e.value, Lease: leaseowner.Mapping(w.tenant).Stored(e.lease)}
		txn.Success, versions = append(txn.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}}), append(versions, e.version)
	}
	importmark.Set(txn, w.id, versions)
	resp, err := call(ctx, w.Target, pb.NewKVClient(w.Conn).Txn, txn)
	switch known := rpctypes.Error(err); {
	case known == rpctypes.ErrTooManyOps && len(batch) > 1:
		if err := w.commit(ctx, batch[:len(batch)/2]); err != nil {
			return err
		}
		return w.commit(ctx, batch[len(batch)/2:])
	case status.Code(err) == codes.ResourceExhausted && !errors.As(known, new(rpctypes.EtcdError)): // gRPC's own limit
		return status.Errorf(codes.FailedPrecondition, "key %.200q is too large for the cluster; raise its --max-request-bytes", batch[0].key)
	case err == nil:
		w.witness, w.witnessed = batch[0].key, resp.GetHeader().GetRevision()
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
