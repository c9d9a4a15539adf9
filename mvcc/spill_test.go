package mvcc

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/encoding/protowire"
)

// listSpill leaves the rows in their list, and cannot sort.
type listSpill struct{ Spill }

func (listSpill) Append(list []*mvccpb.KeyValue, _ protowire.Number, kv *mvccpb.KeyValue) ([]*mvccpb.KeyValue, error) {
	return append(list, kv), nil
}

// tenKeyView has the one-byte keys 1 to 10, each written at that revision. Its scans cover all of
// them, and count the rows that the selection lets through.
type tenKeyView struct {
	View
	scanned int
}

func (*tenKeyView) Count(_, _ []byte) (int64, error) { return 10, nil }

func (*tenKeyView) Get(key []byte) (*mvccpb.KeyValue, error) {
	return &mvccpb.KeyValue{Key: key, ModRevision: int64(key[0])}, nil
}

func (v *tenKeyView) Scan(_, _ []byte, opt ScanOptions, fn func(*mvccpb.KeyValue) (bool, error)) error {
	for key := byte(1); key <= 10; key++ {
		kv := &mvccpb.KeyValue{Key: []byte{key}, ModRevision: int64(key)}
		if opt.Select.hasFilters() && !passes(kv, opt.Select.Range) {
			opt.Select.Omitted()
			continue
		}
		v.scanned++
		if more, err := fn(kv); err != nil || !more {
			return err
		}
	}
	return nil
}

func TestASpilledRangeScansOnlyTheRowsThatItReturns(t *testing.T) {
	for name, c := range map[string]struct {
		request       *pb.RangeRequest
		rows, scanned int
		count         int64
	}{
		"one key":  {&pb.RangeRequest{Key: []byte{3}}, 1, 0, 1},
		"filtered": {&pb.RangeRequest{Key: []byte{1}, RangeEnd: []byte{11}, MinModRevision: 9}, 2, 2, 10},
	} {
		v := new(tenKeyView)
		resp := new(pb.RangeResponse)
		err := spillRows(v, c.request, Env{Spill: listSpill{}}, resp)
		if err != nil || len(resp.Kvs) != c.rows || resp.Count != c.count || v.scanned != c.scanned {
			t.Errorf("%s: %d rows, count %d, %d scanned, %v", name, len(resp.Kvs), resp.Count, v.scanned, err)
		}
	}
}
