package bulk

import (
	"bytes"
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/hawser-kv/hawser/internal/tenancy"
)

// maxLookupBytes bounds the response for a batch, whose keys may have far larger values in the cluster.
const maxLookupBytes = 4 << 20

// spanOf returns the interval from the first of some entries to the last.
func spanOf(entries []*entry) (first, end []byte) {
	return entries[0].Key, successor(entries[len(entries)-1].Key)
}

func successor(key []byte) []byte { return slices.Concat(key, []byte{0}) }

func isDenied(err error) bool { return rpctypes.Error(err) == rpctypes.ErrPermissionDenied }

// lookUp visits the entries whose keys exist. vacant means that their span has no key at all.
//
// It lists the span. If that has mostly other keys, or the user may not read all of it, it gets the keys one by one.
func (c Cluster) lookUp(ctx context.Context, entries []*entry, found func(*entry, row)) (vacant bool, _ error) {
	first, end := spanOf(entries)
	listed, err := c.readPage(ctx, &pb.RangeRequest{Key: first, RangeEnd: end, Limit: 2 * int64(len(entries))}, maxLookupBytes)
	if isDenied(err) || tenancy.ExceedsLimits(err) {
		listed.more = true
	} else if err != nil {
		return false, err
	}
	rest := match(entries, listed.rows, found)
	if !listed.more {
		return len(listed.rows) == 0, nil
	}
	for group := range slices.Chunk(rest, 2*groupKeys) {
		if err := c.getEach(ctx, group, found); err != nil {
			return false, err
		}
	}
	return false, nil
}

// match visits the entries that have a row, and returns those after the last row.
func match(entries []*entry, rows []row, found func(*entry, row)) (rest []*entry) {
	for _, r := range rows {
		for ; len(entries) > 0 && bytes.Compare(entries[0].Key, r.key) <= 0; entries = entries[1:] {
			if bytes.Equal(entries[0].Key, r.key) {
				found(entries[0], r)
			}
		}
	}
	return entries
}

// getEach is lookUp by one transaction of gets, or by more if that is too large.
func (c Cluster) getEach(ctx context.Context, entries []*entry, found func(*entry, row)) error {
	gets := new(pb.TxnRequest)
	for _, e := range entries {
		gets.Success = append(gets.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: e.Key}}})
	}
	var response []byte
	err := c.patiently(ctx, func(ctx context.Context) (err error) {
		response, err = c.invoke(ctx, pb.KV_Txn_FullMethodName, gets, responseBytes(int64(len(entries)), maxLookupBytes))
		return err
	})
	if len(entries) > 1 && tenancy.ExceedsLimits(err) {
		return inHalves(entries, func(half []*entry) error { return c.getEach(ctx, half, found) })
	} else if err != nil {
		return err
	}
	var all page
	for _, answer := range decodeTxn(response).responses {
		if err := all.decode(answer); err != nil {
			return err
		}
	}
	match(entries, all.rows, found)
	return nil
}

func inHalves(entries []*entry, work func([]*entry) error) error {
	if err := work(entries[:len(entries)/2]); err != nil {
		return err
	}
	return work(entries[len(entries)/2:])
}
