package online

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/scratch"
	"github.com/hawser-kv/hawser/internal/access/exposure"
	"github.com/hawser-kv/hawser/internal/tenancy/bulkload"
	"github.com/hawser-kv/hawser/internal/tenancy/importmark"
	"github.com/hawser-kv/hawser/internal/tenancy/leaseowner"
	"github.com/hawser-kv/hawser/mvcc"
)

// txnKeys leaves room under etcd's default --max-txn-ops for the nested transactions of Keep.
const txnKeys = 100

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
	w := &prefixWriter{cluster: c, kv: pb.NewKVClient(c.Conn), existing: opts.Existing, leases: map[int64]lease{}, present: map[int64]bool{}}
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
	first, end := prefixSpan(m.to)
	list := func(from []byte, limit int64) (*pb.RangeResponse, error) {
		return call(ctx, c, w.kv.Range, &pb.RangeRequest{Key: from, RangeEnd: end, KeysOnly: true, Limit: limit})
	}
	if opts.Existing == Fail {
		found, err := list(first, 1)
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
	loader := &bulkload.Loader{MaxKeys: txnKeys, TooLarge: bulkload.ExceedsLimits, Commit: func(changes []importmark.Change) error { return w.commit(ctx, changes) }}
	if opts.Existing == Replace {
		loader.Existing = bulkload.NewListing(first, list)
	}
	err = sorted.LiveKeys(ctx, func(v *mvcc.Version, ttl int64) error {
		key := m.key(v.Key)
		if len(key) == 0 {
			opts.Warn(fmt.Sprintf("Key %.200q was left out, because nothing remains of it without the prefix", v.Key))
			return nil
		}
		l, err := ids.of(ctx, key, v.Lease, ttl)
		if err != nil {
			return err
		}
		w.leases[l.id] = l
		return loader.Add(importmark.Change{Key: key, Value: v.Value, Version: v.Number, Lease: l.id})
	})
	if err == nil {
		err = loader.Finish()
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

func putOf(c importmark.Change) *pb.PutRequest {
	return &pb.PutRequest{Key: c.Key, Value: c.Value, Lease: c.Lease}
}

// prefixWriter commits changes as ordinary puts and deletes, which get new numbers.
type prefixWriter struct {
	cluster  Cluster
	kv       pb.KVClient
	existing Existing
	result   PrefixResult

	// leases are those of the changes. The present ones are known to have existed during the restore.
	leases  map[int64]lease
	present map[int64]bool
	// granted is told each lease that the restore grants.
	granted func(id int64)
}

// commit writes changes in one transaction, or a large one by itself.
func (w *prefixWriter) commit(ctx context.Context, changes []importmark.Change) error {
	err := w.withLeases(ctx, changes, func() error { return w.sendTxn(ctx, changes) })
	if len(changes) > 1 || !bulkload.ExceedsLimits(err) {
		return err
	}
	err = w.withLeases(ctx, changes, func() error { return w.sendAlone(ctx, changes[0]) })
	if bulkload.ExceedsLimits(err) {
		return fmt.Errorf("key %.200q is too large for the cluster; raise its --max-request-bytes: %v", changes[0].Key, err)
	}
	return err
}

// withLeases grants the leases of changes and calls send, again if a lease has expired in between.
func (w *prefixWriter) withLeases(ctx context.Context, changes []importmark.Change, send func() error) error {
	w.result.Begun = true
	for try := 1; ; try++ {
		for _, c := range changes {
			if err := w.ensureLease(ctx, w.leases[c.Lease]); err != nil {
				return err
			}
		}
		if err := send(); try == attempts || rpctypes.Error(err) != rpctypes.ErrLeaseNotFound {
			return err
		}
		clear(w.present)
	}
}

// sendAlone writes a change that fits in no transaction: that is larger than the put which the
// server once accepted, and its comparison repeats the key. The test for absence is not atomic here.
func (w *prefixWriter) sendAlone(ctx context.Context, c importmark.Change) error {
	if c.Version == 0 {
		done, err := call(ctx, w.cluster, w.kv.DeleteRange, &pb.DeleteRangeRequest{Key: c.Key})
		w.result.Deleted += done.GetDeleted()
		return err
	}
	if !w.overwrites() {
		found, err := call(ctx, w.cluster, w.kv.Range, &pb.RangeRequest{Key: c.Key, CountOnly: true})
		if w.result.Kept += found.GetCount(); err != nil || found.Count > 0 {
			return err
		}
	}
	_, err := call(ctx, w.cluster, w.kv.Put, putOf(c))
	if err == nil {
		w.result.Written++
	}
	return err
}

func (w *prefixWriter) overwrites() bool { return w.existing == Overwrite || w.existing == Replace }

func (w *prefixWriter) sendTxn(ctx context.Context, changes []importmark.Change) error {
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

func (w *prefixWriter) operation(c importmark.Change) *pb.RequestOp {
	if c.Version == 0 {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: c.Key}}}
	}
	put := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: putOf(c)}}
	if w.overwrites() {
		return put
	}
	absent := &pb.Compare{Key: c.Key, Target: pb.Compare_VERSION, TargetUnion: &pb.Compare_Version{}}
	return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: &pb.TxnRequest{Compare: []*pb.Compare{absent}, Success: []*pb.RequestOp{put}}}}
}

// ensureLease grants a lease unless the cluster has one with that ID.
func (w *prefixWriter) ensureLease(ctx context.Context, l lease) error {
	id := l.id
	if id == 0 || w.present[id] {
		return nil
	}
	_, err := call(ctx, w.cluster, pb.NewLeaseClient(w.cluster.Conn).LeaseGrant, leaseowner.With(&pb.LeaseGrantRequest{ID: id, TTL: l.ttl}, l.record))
	if err == nil {
		w.result.LeasesGranted++
		w.granted(id)
	} else if rpctypes.Error(err) != rpctypes.ErrLeaseExist {
		return err
	}
	w.present[id] = true
	return nil
}
