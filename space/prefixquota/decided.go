package prefixquota

import (
	"math"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/mvcc"
)

// This file has the gate whose Cluster has Exceeded. An account then holds nothing, or too much.

// decide is measure for such a gate.
func (g *Gate) decide(t *background.Task, accounts []*account) []*Amount {
	prefixes, begun := make([][]byte, len(accounts)), make([]measurement, len(accounts))
	for i, a := range accounts {
		prefixes[i], begun[i] = a.prefix, a.begin(true)
	}
	results := make([]*Amount, len(accounts))
	for i, exceeded := range g.cluster.Exceeded(t, prefixes) {
		if exceeded == nil {
			continue
		}
		if results[i] = new(Amount); *exceeded {
			results[i].Bytes = math.MaxInt64 / 2
		}
		accounts[i].measured(begun[i], *results[i])
	}
	return results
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
