package simulation

import (
	"errors"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/quota"
)

// TestPrefixQuotaOutlivesALostRange: the healthy part of a prefix takes puts up to the quota without
// a pause, and the keys of its lost part still count.
func TestPrefixQuotaOutlivesALostRange(t *testing.T) {
	y := newTenancy(t, 1)
	e, n, split := y.tenants[2], y.proxies[0], false
	put := func(task *background.Task, i int) error {
		_, err := y.do(task, n, &mvcc.Request{Put: &pb.PutRequest{Key: e.key(i)}})
		return err
	}
	startSplit(n.front().Router, n.front().Client, e.key(500), func(*placementpb.SplitResult, error) { split = true })
	must(t, y.until("the split", 10*time.Second, func() bool { return split }))
	const inLostRange = 10
	y.await(t, n, "the first puts", func(task *background.Task) {
		for i := range inLostRange {
			y.failedIf(put(task, 500+i))
		}
	})
	lost := n.front().Router.Directory().Lookup(e.key(500)).RangeId
	y.dropRaft(func(group uint64, _, _ int) bool { return group == lost })
	n.request(&mvcc.Request{DeleteRange: &pb.DeleteRangeRequest{Key: e.key(500)}})
	must(t, y.pass(100*time.Millisecond))
	y.await(t, n, "a full prefix", func(task *background.Task) {
		accepted, err := int64(-1), error(nil)
		for ; err == nil; accepted++ {
			began := y.time.now
			if err = put(task, int(accepted+1)); y.time.now-began > electionTimeout {
				t.Errorf("put %d took %v", accepted+1, y.time.now-began)
			}
		}
		if !errors.Is(err, quota.ErrPrefixFull) || accepted != e.quota.Keys-inLostRange {
			t.Errorf("%d puts were accepted, then: %v", accepted, err)
		}
	})
}
