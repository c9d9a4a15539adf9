package integration

import (
	"fmt"
	"io"
	"net/http"
	"regexp"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

func TestPeerConnectionsShowAsInEtcd(t *testing.T) {
	t.Parallel()
	infos, log := observer.New(zap.InfoLevel)
	c := testcluster.StartCluster(t, 2, testcluster.Options{Logger: zap.New(infos)})
	testcluster.Wait(t, func() string { return "the line that Bitnami's script waits for, on both nodes" }, func() bool {
		return log.FilterMessage("established TCP streaming connection with remote peer").Len() >= 2
	})
	if n := log.FilterMessage("connected to peer").Len(); n < 2 {
		t.Errorf("the line of earlier releases was logged %d times", n)
	}
	self, peer := idOf(c.Nodes[0]), idOf(c.Nodes[1])
	awaitMetric := func(format string, args ...any) {
		t.Helper()
		line := regexp.MustCompile("(?m)^" + fmt.Sprintf(format, args...))
		testcluster.Wait(t, line.String, func() bool {
			resp, err := http.Get("http://" + c.Nodes[0].Inside().ClientAddr() + "/metrics")
			if err != nil {
				t.Fatal(err)
			}
			defer resp.Body.Close()
			text, err := io.ReadAll(resp.Body)
			return err == nil && line.Match(text)
		})
	}
	awaitMetric(`etcd_network_active_peers{Local="%x",Remote="%x"} 1$`, self, peer)
	awaitMetric(`etcd_network_peer_sent_bytes_total{To="%x"} [1-9]`, peer)
	awaitMetric(`etcd_network_peer_received_bytes_total{From="%x"} [1-9]`, peer)
	c.Nodes[1].Kill()
	awaitMetric(`etcd_network_active_peers{Local="%x",Remote="%x"} 0$`, self, peer)
}
