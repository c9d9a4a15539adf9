package remote

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// readTap counts the rows of reads.
type readTap struct {
	grpc.ClientConnInterface
	rows *atomic.Int64
}

func (c readTap) Invoke(ctx context.Context, method string, args, reply any, _ ...grpc.CallOption) error {
	err := c.ClientConnInterface.Invoke(ctx, method, args, reply)
	for _, res := range reply.(*rangepb.ReadResponse).Results {
		if len(res.Rows) > 0 {
			c.rows.Add(res.Count)
		}
	}
	return err
}

// tapReads puts a readTap on every connection.
func tapReads(cfg *Config) (rows *atomic.Int64) {
	rows = new(atomic.Int64)
	dial := cfg.Conn
	cfg.Conn = func(id uint64) (grpc.ClientConnInterface, error) {
		conn, err := dial(id)
		return readTap{conn, rows}, err
	}
	return rows
}

// numberedStore has the keys 00000 and up, a hundred to a revision.
func numberedStore(t *testing.T, keys, valueBytes int) (_ *mvcc.Store, rev int64) {
	opts := mvcc.EngineOptions(vfs.NewMem())
	opts.Logger = quiet{}
	db, err := pebble.Open("", opts)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = db.Close() })
	store, err := mvcc.Open(db, mvcc.NoHost, mvcc.Options{})
	if err != nil {
		t.Fatal(err)
	}
	for first := 0; first < keys; first += 100 {
		rev = int64(2 + first/100)
		effs := make([]mvcc.Effect, 100)
		for i := range effs {
			value := fmt.Appendf(nil, "%0*d", valueBytes, (first+i)%977)
			effs[i] = mvcc.Effect{Key: fmt.Appendf(nil, "%05d", first+i), Value: value, Sub: uint32(i), Version: 1}
		}
		b := db.NewBatch()
		if err := store.Apply(b, rev, effs); err != nil {
			t.Fatal(err)
		}
		if err := b.Commit(pebble.NoSync); err != nil {
			t.Fatal(err)
		}
	}
	return store, rev
}

func TestReplicasSendOnlySelectedRows(t *testing.T) {
	const keys = 50_000
	store, last := numberedStore(t, keys, 300)
	all := []byte{0}
	get := func(r *pb.RangeRequest, before ...*pb.RequestOp) *pb.TxnRequest {
		proto.Merge(r, &pb.RangeRequest{Key: all, RangeEnd: all})
		return &pb.TxnRequest{Success: append(before, &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: r}})}
	}
	olderThan := func(rev int64) *pb.TxnRequest {
		return &pb.TxnRequest{Compare: []*pb.Compare{{
			Key: all, RangeEnd: all, Target: pb.Compare_MOD, Result: pb.Compare_LESS, TargetUnion: &pb.Compare_ModRevision{ModRevision: rev},
		}}}
	}
	deleteNewest := &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: []byte("49900"), RangeEnd: []byte("49950")}}}
	const down = pb.RangeRequest_DESCEND
	rareMatches := get(&pb.RangeRequest{Limit: 5, SortOrder: down, MaxCreateRevision: 2})
	cases := []struct {
		txn  *pb.TxnRequest
		rows int64
	}{
		{get(&pb.RangeRequest{Limit: 1, SortOrder: down}), 2},
		{get(&pb.RangeRequest{Limit: 45_000, SortOrder: down}), keys},
		{get(&pb.RangeRequest{Limit: 5, MinModRevision: last}), 200},
		{rareMatches, 200},
		{get(&pb.RangeRequest{Limit: 500, SortOrder: down, MinModRevision: last}), 400},
		{get(&pb.RangeRequest{Limit: 45_000, SortOrder: down, MaxModRevision: last - 10}), keys},
		{get(&pb.RangeRequest{Limit: 5, SortOrder: down, SortTarget: pb.RangeRequest_MOD}), 20_000},
		{get(&pb.RangeRequest{Limit: 300, SortOrder: down, SortTarget: pb.RangeRequest_VERSION, MinModRevision: 20}), 25_000},
		{get(&pb.RangeRequest{Limit: 5, SortOrder: down, SortTarget: pb.RangeRequest_VALUE}), 20_000},
		{get(&pb.RangeRequest{Limit: 5, SortOrder: down, SortTarget: pb.RangeRequest_MOD}, deleteNewest), keys},
		{olderThan(last + 1), 50},
		{olderThan(last), 50},
	}
	answer := func(v mvcc.OpenView, txn *pb.TxnRequest) *pb.TxnResponse {
		defer v.Close()
		res, err := mvcc.Evaluate(v, &mvcc.Request{Txn: txn}, mvcc.Env{})
		if err != nil {
			t.Fatal(err)
		}
		res.Finish(last + 1)
		return res.Txn
	}
	l := newLayout([]string{"", "02000", "03000"}, []uint64{2}, []uint64{1})
	cfg := l.config(fakeWire{2: {t: t, store: store}})
	cfg.Local = &node{t: t, store: store}
	cfg.ChunkBytes = 64 << 10
	rows := tapReads(&cfg)
	r := newRanges(t, cfg)
	for _, c := range cases {
		rows.Store(0)
		v, err := r.View(newest, l.pieces(rangepb.Span{}))
		if err != nil {
			t.Fatal(err)
		}
		local, err := store.View(last)
		if err != nil {
			t.Fatal(err)
		}
		if got, want := answer(v, c.txn), answer(local, c.txn); !proto.Equal(got, want) {
			t.Errorf("%v\ngot  %.500v\nwant %.500v", c.txn, got, want)
		}
		if c.txn == rareMatches && rows.Load() > keys {
			t.Errorf("%d rows were sent for a filter over %d keys", rows.Load(), keys)
		}
		if rows.Load() > c.rows {
			t.Errorf("%v: %d rows were sent, want at most %d", c.txn, rows.Load(), c.rows)
		}
	}
}
