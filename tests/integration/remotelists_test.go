package integration

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

func TestLargeListsWithoutAReplicaTakeTurns(t *testing.T) {
	t.Parallel()
	const keys = 60
	cluster := testcluster.StartCluster(t, 1, testcluster.Options{Configure: func(c *config.Config) { c.AcceptProxies = true }})
	proxy := testcluster.StartProxy(t, testcluster.Options{}, cluster.PeerURL(0))
	c, o := proxy.Client(), outcome{t: t}
	for i := range keys {
		o.of(c.Put(t.Context(), fmt.Sprint("/bulk/", i), strings.Repeat("x", 100<<10))).is(nil)
	}
	var lists sync.WaitGroup
	for range 8 {
		lists.Go(func() {
			if list, err := c.Get(t.Context(), "/bulk/", clientv3.WithPrefix()); err != nil || len(list.Kvs) != keys {
				t.Errorf("a list is incomplete: %v", err)
			}
		})
	}
	lists.Wait()
	metrics := exchangeHTTP(t, "http://"+proxy.ClientAddr()+"/metrics", "")
	if strings.Contains(metrics, `hawser_admission_admitted_total{lane="fetch"} 0`) || !strings.Contains(metrics, `hawser_admission_in_flight_bytes{lane="fetch"} 0`) {
		t.Error("the chunks took no turn in the fetch lane, or one is still in flight")
	}
}
