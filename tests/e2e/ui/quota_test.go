package ui

import (
	"testing"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

func TestQuotasAreShownAsText(t *testing.T) {
	cluster := startCluster(t)
	must(t)(cluster.Client(t, cluster.Members[0]).Put(t.Context(), markup+"/key", "value"))
	keys := int64(4)
	must(t)(adminpb.NewQuotasClient(cluster.Client(t, cluster.Members[0]).ActiveConnection()).SetQuota(t.Context(), &adminpb.SetQuotaRequest{Prefix: []byte(markup), Keys: &keys}))
	p := newPage(t)
	p.open(cluster.Members[0])
	p.await(shows("#quotas .key", markup) + "&&" + shows("#quotas .body", "1 of 4") + "&&" + shows("#quotas .body", "25%"))
	p.screenshot("quotas")
}
