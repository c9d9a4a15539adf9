package compat

import (
	"fmt"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
)

// A watcher catches up with a put at revision 2. The next revision deletes keys, and has no event for it.
func TestLowerHeaderIsExcusedOnlyBeforeALargeDelete(t *testing.T) {
	response := func(header int64) []*pb.WatchResponse {
		return []*pb.WatchResponse{{Header: &pb.ResponseHeader{Revision: header}, Events: []*mvccpb.Event{{Kv: &mvccpb.KeyValue{ModRevision: 2}}}}}
	}
	for _, c := range []struct {
		server  Server
		deleted int
		excused bool
	}{
		{embeddedServer{}, 2, false}, {embeddedServer{}, 4096, false}, {embeddedServer{}, 4097, true},
		{datalessServer{}, 2, false}, {datalessServer{}, 3, true},
		{etcdServer{}, 4097, false},
	} {
		r := &Runner{a: &side{}, b: &side{}, largeDeleteKeys: c.server.LargeDeleteKeys()}
		r.State = State{Revision: 3, history: slices.Repeat([]event{{revision: 3, deleted: true}}, c.deleted)}
		lines := r.diffWatcher(&watcher{request: &pb.WatchCreateRequest{}, catchingUp: true}, response(3), response(2))
		if excused := len(lines) == 0; excused != c.excused {
			t.Errorf("%T, %d keys: the differences are %q", c.server, c.deleted, lines)
		}
	}
}

// Each watcher lies within the span of the most keys that are no large delete, and that delete has no event for it.
func TestShippedServerHasEtcdsHeaderUpToTheLargeDeleteThreshold(t *testing.T) {
	t.Parallel()
	const putsPerTxn = 128
	watched := []byte("k/0-watched")
	watch := Op{Kind: Watch, Request: &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{
		CreateRequest: &pb.WatchCreateRequest{Key: watched, StartRevision: 1},
	}}}
	ops := []Op{{Kind: Put, Request: &pb.PutRequest{Key: watched}}, {Kind: DeleteRange, Request: &pb.DeleteRangeRequest{Key: watched}}}
	for _, split := range []string{"k/9", "k/2"} { // The keys are in one range, and then in two.
		ops = append(ops, Op{Kind: Split, Keys: [][]byte{[]byte(split)}})
		for first := 0; first < shippedDeleteKeys; first += putsPerTxn {
			txn := &pb.TxnRequest{}
			for i := range putsPerTxn {
				txn.Success = append(txn.Success, putOp(&pb.PutRequest{Key: fmt.Appendf(nil, "k/%04d", first+i)}))
			}
			ops = append(ops, Op{Kind: Txn, Request: txn})
		}
		ops = append(ops, Op{Kind: DeleteRange, Request: &pb.DeleteRangeRequest{Key: []byte("k/"), RangeEnd: []byte("k/8")}}, watch)
	}
	Campaign{Target: Hawser{Shipped: true}}.Replay(t, ReadSettings(t), ops)
}
