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

func (v *tenKeyView) Get(key []byte) (*mvccpb.KeyValue, error) {
	return &mvccpb.KeyValue{Key: key, ModRevision: int64(key[0])}, nil
}

// Head implements View.
func (v *tenKeyView) Head(key []byte) (Head, error) { return HeadByGet(v, key) }

// Batch implements View.
func (v *tenKeyView) Batch() BatchReader { return OneByOne{View: v} }

func (v *tenKeyView) Scan(_, _ []byte, opt ScanOptions, fn func(*mvccpb.KeyValue) (bool, error)) error {
	for key := byte(1); key <= 10; key++ {
		kv := &mvccpb.KeyValue{Key: []byte{key}, ModRevision: int64(key)}
		if !opt.KeysOnly {
			kv.Value = []byte{key}
		}
		if opt.Select.hasFilters() && !passes(kv, opt.Select.query()) {
			*opt.Select.Omitted = true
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
		err := spillRows(v, query{RangeRequest: c.request}, Env{Spill: listSpill{}}, resp)
		if err != nil || len(resp.Kvs) != c.rows || resp.Count != c.count || v.scanned != c.scanned {
			t.Errorf("%s: %d rows, count %d, %d scanned, %v", name, len(resp.Kvs), resp.Count, v.scanned, err)
		}
	}
}

// sortingSpill counts the bytes of the values that it stages.
type sortingSpill struct {
	listSpill
	free       int64
	staged     []*mvccpb.KeyValue
	valueBytes int
}

func (s *sortingSpill) Stage(kv *mvccpb.KeyValue) (int64, error) {
	s.staged = append(s.staged, kv)
	s.valueBytes += len(kv.Value)
	return int64(len(s.staged) - 1), nil
}

func (s *sortingSpill) Staged(i int64) (*mvccpb.KeyValue, error) { return s.staged[i], nil }
func (s *sortingSpill) Repay(n int64)                            { s.free += n }

func (s *sortingSpill) Borrow(n int64) bool {
	if n > s.free {
		return false
	}
	s.free -= n
	return true
}

func TestASpilledSortStagesOnlyTheValuesOfItsWinners(t *testing.T) {
	for _, c := range []struct {
		target pb.RangeRequest_SortTarget
		free   int64
		staged int
	}{{pb.RangeRequest_MOD, 1 << 20, 2}, {pb.RangeRequest_VALUE, 1 << 20, 0}, {pb.RangeRequest_MOD, 500, 12}} {
		file := &sortingSpill{free: c.free}
		resp := new(pb.RangeResponse)
		r := &pb.RangeRequest{Key: []byte{1}, RangeEnd: []byte{11}, Limit: 2, SortTarget: c.target, SortOrder: pb.RangeRequest_DESCEND}
		err := spillRows(new(tenKeyView), query{RangeRequest: r}, Env{Spill: file}, resp)
		if err != nil || len(resp.Kvs) != 2 || resp.Kvs[0].Value[0] != 10 || resp.Kvs[1].Value[0] != 9 || !resp.More || resp.Count != 10 {
			t.Errorf("%v: %v, %v", c, resp, err)
		}
		if len(file.staged) != c.staged || file.valueBytes > 2 || file.free != c.free {
			t.Errorf("%v: %d rows and %d values are staged, and %d bytes free", c, len(file.staged), file.valueBytes, file.free)
		}
	}
}
