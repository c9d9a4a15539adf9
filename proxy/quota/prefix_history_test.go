package quota

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/internal/usage"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Such a put is a few bytes long, and adds a whole value to the history.
func TestPutsThatKeepTheirValueCannotOutrunADecision(t *testing.T) {
	put := &pb.PutRequest{Key: []byte("a/k"), IgnoreValue: true}
	inner := &pb.TxnRequest{Failure: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: put}}}}
	outer := &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestTxn{RequestTxn: inner}}}}
	for name, req := range map[string]*mvcc.Request{"put": {Put: put}, "nested transaction": {Txn: outer}} {
		g := NewHistoryGate(nil)
		quota := &placementpb.PrefixQuota{Prefix: []byte("a/"), Bytes: new(int64(64 << 20))}
		g.setPolicy(&placementpb.Policy{Quotas: []*placementpb.PrefixQuota{quota}})
		a := g.table.Load().accounts[0]
		a.measured(a.begin(true), usage.Use{})
		admitted := 0
		for admitted < 100 && g.Enter(req).Admitted() {
			admitted++
		}
		if admitted != 2 {
			t.Errorf("%s: %d are admitted on one decision, want the 2 whose values surely fit into 4 MiB", name, admitted)
		}
	}
}
