package ingest_test

import (
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/tests/testcluster"
)

// rejectsWrites tries every kind of write. The keyspace must be split between k00 and k39, and lease 1
// must exist.
func (f fixture) rejectsWrites(n *testcluster.Node) {
	f.Helper()
	r := core(n).Router
	_, err := f.put(n, "k00", 0)
	f.is("put", err, router.ErrReadOnly)
	put := func(key string) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key)}}}
	}
	_, err = r.Do(f.ctx, &mvcc.Request{Txn: &pb.TxnRequest{Success: []*pb.RequestOp{put("k00"), put("k39")}}, Permit: unchecked})
	f.is("transaction", err, router.ErrReadOnly)
	_, err = r.Compact(f.ctx, unchecked, 1)
	f.is("compaction", err, router.ErrReadOnly)
	_, err = r.ChangeAuth(f.ctx, "", &placementpb.AuthChange{Change: &placementpb.AuthChange_AddRole{AddRole: &placementpb.AuthAddRole{Name: "r"}}})
	f.is("auth change", err, router.ErrReadOnly)
	f.is("lease grant", f.grant(n, 99, 10), router.ErrReadOnly)
	f.is("lease revoke", f.revoke(n, 1), router.ErrReadOnly)
}

func TestFollowAndPromote(t *testing.T) {
	run(t, func(f fixture) {
		source, h := f.source(200)
		c := f.cluster(3, testcluster.Options{Splits: []string{"k10", "k20", "k30"}})
		w := f.takeOver(c.Nodes[1], following)
		f.apply(w, h, h.last()/2, 1)
		f.apply(w, h, h.last(), 1000)
		f.must(w.Apply(f.task, slices.Concat(h[h.last()-3:]...), h.last())) // a repeat
		for _, n := range c.Nodes {
			f.rejectsWrites(n)
			f.same(source, n, h.last())
		}
		f.same(source, c.Nodes[0], h.last()/3)

		status, err := core(c.Nodes[2]).Follow.Promote(f.task, f.next(c.Nodes[2], following), 0)
		f.must(err)
		if status.Revision != h.last() || status.State.ReadOnly() || core(c.Nodes[2]).Follow.State().ReadOnly() {
			f.Fatalf("after the promotion at %d: %+v", h.last(), status)
		}
		f.is("apply", w.Apply(f.task, nil, h.last()+1), ingest.ErrDeposed)
		// The same keys go with each lease, at the same revisions.
		for lease := int64(1); lease <= 3; lease++ {
			f.must(f.revoke(source, lease))
			f.must(f.revoke(c.Nodes[0], lease))
		}
		f.same(source, c.Nodes[1], f.all(source, 0).Header.Revision)
	})
}
