package rangerecovery

import (
	"errors"
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	// pageKeys are read at a time, and deleteKeys deleted in one transaction.
	pageKeys   = 4096
	deleteKeys = 64
)

// settle waits until the successor serves. If changes were lost, it then deletes the keys that have come back
// although their leases have ended, and counts them. Nothing else would ever delete those.
func (r *Recoverer) settle(t *background.Task, recovery *placementpb.Recovery) (deleted int64, _ error) {
	request := &pb.RangeRequest{Key: orZero(recovery.Successor.Start), RangeEnd: orZero(recovery.Successor.End), Limit: pageKeys, KeysOnly: true}
	for {
		read, err := r.do(t, &mvcc.Request{Range: request})
		if err != nil || recovery.Kept == recovery.Last {
			return deleted, err
		}
		page := read.Range
		orphans, err := r.withEndedLeases(t, page.Kvs, recovery.Floor)
		if err != nil {
			return deleted, err
		}
		for some := range slices.Chunk(orphans, deleteKeys) {
			n, err := r.deleteUnchanged(t, some)
			if deleted += n; err != nil {
				return deleted, err
			}
		}
		if !page.More {
			return deleted, nil
		}
		request = &pb.RangeRequest{Key: slices.Concat(page.Kvs[len(page.Kvs)-1].Key, []byte{0}), RangeEnd: request.RangeEnd, Limit: pageKeys, KeysOnly: true}
	}
}

// orZero returns an end of a span as etcd's API names it.
func orZero(key []byte) []byte {
	if len(key) == 0 {
		return []byte{0}
	}
	return key
}

// withEndedLeases returns those of some keys that were written below the floor, with a lease that is gone.
func (r *Recoverer) withEndedLeases(t *background.Task, kvs []*mvccpb.KeyValue, floor int64) ([]*mvccpb.KeyValue, error) {
	leased := slices.DeleteFunc(slices.Clone(kvs), func(kv *mvccpb.KeyValue) bool { return kv.Lease == 0 || kv.ModRevision >= floor })
	if len(leased) == 0 {
		return nil, nil
	}
	leases := make([]int64, len(leased))
	for i, kv := range leased {
		leases[i] = kv.Lease
	}
	slices.Sort(leases)
	leases = slices.Compact(leases)
	answer, err := r.Sequencer.QueryLeases(t, askTimeout, leases)
	if err != nil {
		return nil, err
	}
	if answer.Refused {
		return nil, fmt.Errorf("the sequencer refused a query for leases: %s", answer.Reason)
	}
	ended := slices.Sorted(slices.Values(answer.Missing))
	return slices.DeleteFunc(leased, func(kv *mvccpb.KeyValue) bool {
		_, found := slices.BinarySearch(ended, kv.Lease)
		return !found
	}), nil
}

// deleteUnchanged deletes those of some keys that nobody has written since they were read, and counts them.
func (r *Recoverer) deleteUnchanged(t *background.Task, kvs []*mvccpb.KeyValue) (deleted int64, _ error) {
	all := &pb.TxnRequest{}
	for _, kv := range kvs {
		all.Success = append(all.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: &pb.TxnRequest{
			Compare: []*pb.Compare{{Key: kv.Key, Target: pb.Compare_MOD, TargetUnion: &pb.Compare_ModRevision{ModRevision: kv.ModRevision}}},
			Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: kv.Key}}}},
		}}})
	}
	result, err := r.do(t, &mvcc.Request{Txn: all})
	if err != nil {
		return 0, err
	}
	for _, one := range result.Txn.Responses {
		if one.GetResponseTxn().GetSucceeded() {
			deleted++
		}
	}
	return deleted, nil
}

// do performs a request that may be repeated, and repeats it for a while if it fails.
func (r *Recoverer) do(t *background.Task, request *mvcc.Request) (*mvcc.Result, error) {
	request.Permit = placementpb.Unchecked
	if err := mvcc.CheckRequest(request, mvcc.Limits{}); err != nil {
		return nil, err
	}
	for left := t.Countdown(obstacleTimeout); ; {
		result, err := background.Await(t, left(), func(done func(*mvcc.Result, error)) func() { return r.Start(request, t.Group().Exec, done) })
		if err == nil {
			return result, nil
		}
		if left() <= 0 || !t.Sleep(retryPause) {
			return nil, errors.Join(errors.New("the new range does not serve"), err)
		}
	}
}
