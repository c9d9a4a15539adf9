package online

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/scratch"
	"github.com/hawser-kv/hawser/internal/exposure"
	"github.com/hawser-kv/hawser/internal/leaseowner"
	"github.com/hawser-kv/hawser/mvcc"
)

const (
	// A transaction has at most txnKeys keys, and at most txnBytes unless it has only one.
	txnKeys, txnBytes = 100, 512 << 10
	// pageKeys existing keys are listed at a time.
	pageKeys = 1000
)

// Existing says what a restore does with the keys that the cluster has under the prefix.
type Existing string

const (
	// Fail refuses a prefix that has keys.
	Fail Existing = "fail"
	// Keep writes only the keys that are absent.
	Keep Existing = "keep"
	// Overwrite writes all keys of the backup, and leaves other keys alone.
	Overwrite Existing = "overwrite"
	// Replace also deletes the keys that the backup lacks.
	Replace Existing = "replace"
)

// ErrPrefixNotEmpty is the refusal of Fail.
var ErrPrefixNotEmpty = errors.New("the cluster has keys with this prefix; choose what happens to them with --existing keep, overwrite or replace")

// PrefixOptions configure RestorePrefix.
type PrefixOptions struct {
	// Prefix is empty for all keys.
	Prefix   []byte
	Existing Existing
	// ToPrefix, unless nil, replaces Prefix in the restored keys. So does the prefix of the tenant ToTenant, unless
	// that is empty. With both, ToPrefix lies within the tenant.
	ToPrefix []byte
	ToTenant string
	// Space holds the sorted versions of the prefix.
	Space    scratch.Space
	Progress func(backup.Stage, float64)
	// UnknownLeaseTTL is as in backup.RestoreOptions.
	UnknownLeaseTTL int64
	// AllowExposedKeys accepts that users might read keys that they never had access to.
	AllowExposedKeys bool
	// GrantedUnknown, unless nil, is told each lease that was granted with UnknownLeaseTTL.
	GrantedUnknown func(id int64)
	// Warn, unless nil, is told of users whose access to the keys could not be checked, and of a key that is left out.
	Warn func(text string)
}

// PrefixResult counts what RestorePrefix has done, also after an error.
type PrefixResult struct {
	Written, Kept, Deleted, LeasesGranted int64
	// Begun is true once a write was sent. One that failed may still have been applied.
	Begun bool
}

// RestorePrefix writes the keys of a prefix at a point into a running cluster, in key order and in
// many transactions. It writes nothing unless all files of the point are intact, and the keys get
// no new readers without consent.
func RestorePrefix(ctx context.Context, c Cluster, p *archive.Point, opts PrefixOptions) (PrefixResult, error) {
	w := &prefixWriter{cluster: c, kv: pb.NewKVClient(c.Conn), existing: opts.Existing, leases: make(map[int64]bool)}
	m, err := newMove(ctx, c, opts)
	if err == nil && p.Files[0].OfTenant && !c.OfTenant && opts.ToTenant == "" {
		err = m.checkSparesTenants(ctx, c)
	}
	if err != nil {
		return PrefixResult{}, err
	}
	if opts.Warn == nil {
		opts.Warn = func(string) {}
	}
	w.next, w.end = prefixSpan(m.to)
	if opts.Existing == Fail {
		found, err := call(ctx, c, w.kv.Range, &pb.RangeRequest{Key: w.next, RangeEnd: w.end, KeysOnly: true, Limit: 1})
		if err != nil {
			return PrefixResult{}, err
		} else if found.Count > 0 || len(found.Kvs) > 0 {
			return PrefixResult{}, ErrPrefixNotEmpty
		}
	}
	sorted, err := backup.NewPrefixRestore(ctx, p, opts.Prefix, opts.Space, backup.RestoreOptions{Progress: opts.Progress, UnknownLeaseTTL: opts.UnknownLeaseTTL})
	if err != nil {
		return PrefixResult{}, err
	}
	defer sorted.Close()
	if !opts.AllowExposedKeys {
		earlier := len(sorted.Warnings)
		if err := sorted.CheckReaders(ctx, p, func() ([]exposure.Grant, error) {
			grants, err := c.grants(ctx)
			return m.savedGrants(grants), err
		}); err != nil {
			return PrefixResult{}, err
		}
		for _, text := range sorted.Warnings[earlier:] {
			opts.Warn(text)
		}
	}
	ids, err := newLeaseIDs(ctx, c, p, sorted, opts.ToTenant != "" || !bytes.Equal(m.from, m.to))
	if err == nil && (ids.moved || len(ids.records) > 0) { // a cluster that cannot store these leases gets no key
		err = sorted.LiveKeys(ctx, func(v *mvcc.Version, ttl int64) error {
			_, err := ids.of(ctx, m.key(v.Key), v.Lease, ttl)
			return err
		})
	}
	if err != nil {
		return PrefixResult{}, err
	}
	w.granted = func(id int64) {
		if _, unknown := slices.BinarySearch(sorted.UnknownLeases, ids.original[id]); unknown && opts.GrantedUnknown != nil {
			opts.GrantedUnknown(id)
		}
	}
	err = sorted.LiveKeys(ctx, func(v *mvcc.Version, ttl int64) error {
		key := m.key(v.Key)
		if len(key) == 0 {
			opts.Warn(fmt.Sprintf("Key %.200q was left out, because nothing remains of it without the prefix", v.Key))
			return nil
		}
		if err := w.deleteUpTo(ctx, key); err != nil {
			return err
		}
		l, err := ids.of(ctx, key, v.Lease, ttl)
		if err != nil {
			return err
		}
		return w.add(ctx, change{key: key, value: bytes.Clone(v.Value), lease: l})
	})
	if err == nil {
		err = w.deleteUpTo(ctx, nil)
	}
	if err == nil {
		err = w.commit(ctx, w.batch)
	}
	return w.result, err
}

// prefixSpan returns the key and range end of a request for a prefix.
func prefixSpan(prefix []byte) (key, end []byte) {
	if key = prefix; len(key) == 0 {
		key = []byte{0}
	}
	for i := len(prefix) - 1; i >= 0; i-- {
		if prefix[i] < 0xff {
			return key, append(bytes.Clone(prefix[:i]), prefix[i]+1)
		}
	}
	return key, []byte{0}
}

// change is a put or a delete of one key.
type change struct {
	key, value []byte
	lease      lease
	delete     bool
}

func (c change) put() *pb.PutRequest {
	return &pb.PutRequest{Key: c.key, Value: c.value, Lease: c.lease.id}
}

type prefixWriter struct {
	cluster  Cluster
	kv       pb.KVClient
	existing Existing
	result   PrefixResult

	batch      []change
	batchBytes int
	// leases are known to have existed during the restore.
	leases map[int64]bool
	// granted is told each lease that the restore grants.
	granted func(id int64)

	// page holds listed keys of the cluster. The listing continues at next, unless that is nil.
	page      []*mvccpb.KeyValue
	next, end []byte
}

// deleteUpTo deletes the existing keys between the preceding key of the backup and key, which is
// nil after the last one.
func (w *prefixWriter) deleteUpTo(ctx context.Context, key []byte) error {
	for w.existing == Replace {
		if len(w.page) == 0 && w.next != nil {
			found, err := call(ctx, w.cluster, w.kv.Range, &pb.RangeRequest{Key: w.next, RangeEnd: w.end, KeysOnly: true, Limit: pageKeys})
			if err != nil {
				return err
			}
			if w.page, w.next = found.Kvs, nil; found.More && len(w.page) > 0 {
				w.next = append(bytes.Clone(w.page[len(w.page)-1].Key), 0)
			}
		}
		if len(w.page) == 0 || key != nil && bytes.Compare(w.page[0].Key, key) > 0 {
			break
		}
		listed := w.page[0].Key
		if w.page = w.page[1:]; bytes.Equal(listed, key) {
			break
		}
		if err := w.add(ctx, change{key: listed, delete: true}); err != nil {
			return err
		}
	}
	return nil
}

func (w *prefixWriter) add(ctx context.Context, c change) error {
	size := 2*len(c.key) + len(c.value)
	if len(w.batch) == txnKeys || w.batchBytes+size > txnBytes {
		if err := w.commit(ctx, w.batch); err != nil {
			return err
		}
		w.batch, w.batchBytes = w.batch[:0], 0
	}
	w.batch, w.batchBytes = append(w.batch, c), w.batchBytes+size
	return nil
}

// commit writes changes in one transaction, or in several requests if the server's limits are lower.
func (w *prefixWriter) commit(ctx context.Context, changes []change) error {
	if len(changes) == 0 {
		return nil
	}
	err := w.withLeases(ctx, changes, func() error { return w.sendTxn(ctx, changes) })
	if isTooLarge(err) && len(changes) == 1 {
		err = w.withLeases(ctx, changes, func() error { return w.sendAlone(ctx, changes[0]) })
	}
	switch {
	case !isTooLarge(err):
		return err
	case len(changes) == 1:
		return fmt.Errorf("key %.200q is too large for the cluster; raise its --max-request-bytes: %v", changes[0].key, err)
	}
	if err := w.commit(ctx, changes[:len(changes)/2]); err != nil {
		return err
	}
	return w.commit(ctx, changes[len(changes)/2:])
}

func isTooLarge(err error) bool {
	switch known := rpctypes.Error(err); known {
	case rpctypes.ErrTooManyOps, rpctypes.ErrRequestTooLarge:
		return true
	default: // gRPC's own limit has the code of etcd's NOSPACE.
		return status.Code(err) == codes.ResourceExhausted && !errors.As(known, new(rpctypes.EtcdError))
	}
}

// withLeases grants the leases of changes and calls send, again if a lease has expired in between.
func (w *prefixWriter) withLeases(ctx context.Context, changes []change, send func() error) error {
	w.result.Begun = true
	for try := 1; ; try++ {
		for _, c := range changes {
			if err := w.ensureLease(ctx, c.lease); err != nil {
				return err
			}
		}
		if err := send(); try == attempts || rpctypes.Error(err) != rpctypes.ErrLeaseNotFound {
			return err
		}
		clear(w.leases)
	}
}

// sendAlone writes a change that fits in no transaction: that is larger than the put which the
// server once accepted, and its comparison repeats the key. The test for absence is not atomic here.
func (w *prefixWriter) sendAlone(ctx context.Context, c change) error {
	if c.delete {
		done, err := call(ctx, w.cluster, w.kv.DeleteRange, &pb.DeleteRangeRequest{Key: c.key})
		w.result.Deleted += done.GetDeleted()
		return err
	}
	if !w.overwrites() {
		found, err := call(ctx, w.cluster, w.kv.Range, &pb.RangeRequest{Key: c.key, CountOnly: true})
		if w.result.Kept += found.GetCount(); err != nil || found.Count > 0 {
			return err
		}
	}
	_, err := call(ctx, w.cluster, w.kv.Put, c.put())
	if err == nil {
		w.result.Written++
	}
	return err
}

func (w *prefixWriter) overwrites() bool { return w.existing == Overwrite || w.existing == Replace }

func (w *prefixWriter) sendTxn(ctx context.Context, changes []change) error {
	txn := &pb.TxnRequest{}
	for _, c := range changes {
		txn.Success = append(txn.Success, w.operation(c))
	}
	done, err := call(ctx, w.cluster, w.kv.Txn, txn)
	for _, r := range done.GetResponses() {
		switch {
		case r.GetResponseDeleteRange() != nil:
			w.result.Deleted += r.GetResponseDeleteRange().Deleted
		case r.GetResponsePut() != nil, r.GetResponseTxn().GetSucceeded():
			w.result.Written++
		default:
			w.result.Kept++
		}
	}
	return err
}

func (w *prefixWriter) operation(c change) *pb.RequestOp {
	if c.delete {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: c.key}}}
	}
	put := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: c.put()}}
	if w.overwrites() {
		return put
	}
	absent := &pb.Compare{Key: c.key, Target: pb.Compare_VERSION, TargetUnion: &pb.Compare_Version{}}
	return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: &pb.TxnRequest{Compare: []*pb.Compare{absent}, Success: []*pb.RequestOp{put}}}}
}

// ensureLease grants a lease unless the cluster has one with that ID.
func (w *prefixWriter) ensureLease(ctx context.Context, l lease) error {
	id := l.id
	if id == 0 || w.leases[id] {
		return nil
	}
	_, err := call(ctx, w.cluster, pb.NewLeaseClient(w.cluster.Conn).LeaseGrant, leaseowner.With(&pb.LeaseGrantRequest{ID: id, TTL: l.ttl}, l.record))
	if err == nil {
		w.result.LeasesGranted++
		w.granted(id)
	} else if rpctypes.Error(err) != rpctypes.ErrLeaseExist {
		return err
	}
	w.leases[id] = true
	return nil
}
