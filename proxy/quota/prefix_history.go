package quota

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/internal/usage"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// NewHistoryGate returns the gate of the tenants' history quotas. Its measurements are verdicts, so an account
// holds nothing or too much. It thus admits one share, or one request, between two verdicts.
func NewHistoryGate(meters *usage.Cluster) *PrefixGate {
	return &PrefixGate{meters: meters, ofHistory: true}
}

// followTenants takes the history quotas of the tenants, if those have changed.
func (g *PrefixGate) followTenants() {
	tenants := g.meters.Tenants()
	if tenants == g.tenants {
		return
	}
	g.tenants = tenants
	policy := &placementpb.Policy{}
	for _, t := range tenants.All() {
		if t.History.GetBytes() > 0 {
			policy.Quotas = append(policy.Quotas, &placementpb.PrefixQuota{Prefix: t.Prefix, Bytes: t.History.Bytes})
		}
	}
	g.setPolicy(policy)
}

// keptValueBytes is the assumed size of the value that a put with ignore_value stores again. It is etcd's
// default limit of a request.
const keptValueBytes = 3 << 19

// clip adds the values that a request stores again to each charge, makes it fit an empty account, and
// takes its second chance away.
func (t *table) clip(charges []charge, req *mvcc.Request) {
	kept := keptValues(req.Put, req.Txn) * keptValueBytes
	for i := range charges {
		c := &charges[i]
		c.Bytes, c.key = min(c.Bytes+kept, t.policy.Quotas[c.quota].GetBytes()), nil
	}
}

// keptValues counts the puts with ignore_value, in all branches. Both arguments may be nil.
func keptValues(put *pb.PutRequest, txn *pb.TxnRequest) (n int64) {
	if put.GetIgnoreValue() {
		n++
	}
	for _, ops := range [...][]*pb.RequestOp{txn.GetSuccess(), txn.GetFailure()} {
		for _, op := range ops {
			n += keptValues(op.GetRequestPut(), op.GetRequestTxn())
		}
	}
	return n
}
