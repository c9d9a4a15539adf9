package simulation

import (
	"errors"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// A compaction takes effect while a range is unavailable. Its garbage goes when that range returns.
func TestCompactionBesideALostRange(t *testing.T) {
	t.Parallel()
	w := quiet(t, Options{Seed: 1, Nodes: 3, Shards: 1, Boundaries: [][]byte{[]byte("m")}})
	n := w.nodes[0]
	w.put(t, n, "m")
	leader, deliver := w.leads(2), w.net.deliver
	w.net.deliver = func(from, to int, msg any) {
		deliver(from, to, &frame{slices.DeleteFunc(slices.Clone(msg.(*frame).messages), func(m groupMessage) bool { return m.group == 2 })})
	}
	leader.core.Router.Start(putOf("m", 0), inline, func(*mvcc.Result, error) {})
	w.pass(t, 3*electionTimeout)
	w.put(t, n, "a")
	revision := w.ask(t, n, putOf("a", 0)).Put.Header.Revision
	var old error
	n.core.Router.StartCompact(&placementpb.CompactRequest{Permit: placementpb.Unchecked, Revision: revision}, func(error) {
		n.core.Router.Start(&mvcc.Request{Range: &pb.RangeRequest{Key: []byte("a"), Revision: revision - 1}}, inline, func(_ *mvcc.Result, err error) { old = err })
	})
	w.until(t, electionTimeout, "the compaction", func() bool { return errors.Is(old, mvcc.ErrCompacted) })

	w.net.deliver = deliver
	for _, n := range w.nodes {
		w.until(t, 10*time.Second, "the removal of its garbage", func() bool { return n.core.Compactor.Removed() >= revision })
	}
}
