package quota

import (
	"bytes"
	"cmp"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/internal/usage"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// charge is the most that a request can add to one quota. With no Keys, it only updates keys that
// exist.
type charge struct {
	// quota is a position in the policy.
	quota int
	usage.Amount
	// key is set if the charge is for a single put.
	key []byte
}

// chargesOf returns the charges of a request, ascending by quota.
func chargesOf(p *placementpb.Policy, req *mvcc.Request) []charge {
	if req.Put != nil {
		return appendPut(nil, p, req.Put, nil)
	}
	return appendTxn(nil, p, req.Txn)
}

// appendPut charges a put that runs only if all guards hold.
func appendPut(dst []charge, p *placementpb.Policy, put *pb.PutRequest, guards []*pb.Compare) []charge {
	quota := p.QuotaOf(put.Key)
	if quota < 0 {
		return dst
	}
	c := charge{quota, usage.Amount{Bytes: int64(len(put.Key) + len(put.Value)), Keys: 1}, put.Key}
	if put.IgnoreValue || put.IgnoreLease || slices.ContainsFunc(guards, func(g *pb.Compare) bool { return provesExistence(g, put.Key) }) {
		c.Keys = 0
	}
	return append(dst, c)
}

// provesExistence reports whether a comparison fails for a key that does not exist.
func provesExistence(c *pb.Compare, key []byte) bool {
	if !bytes.Equal(c.GetKey(), key) || len(c.GetRangeEnd()) > 0 {
		return false
	}
	var operand int64
	switch c.Target {
	case pb.Compare_VALUE:
		return true
	case pb.Compare_MOD:
		operand = c.GetModRevision()
	case pb.Compare_CREATE:
		operand = c.GetCreateRevision()
	case pb.Compare_VERSION:
		operand = c.GetVersion()
	default:
		return false
	}
	return c.Result == pb.Compare_EQUAL && operand > 0 || c.Result == pb.Compare_GREATER && operand >= 0 ||
		c.Result == pb.Compare_NOT_EQUAL && operand == 0
}

// appendTxn charges each quota for the branch that adds most to it.
func appendTxn(dst []charge, p *placementpb.Policy, t *pb.TxnRequest) []charge {
	from := len(dst)
	dst = appendBranch(appendBranch(dst, p, t.GetSuccess(), t.GetCompare()), p, t.GetFailure(), nil)
	return combine(dst, from, usage.Amount.Max)
}

func appendBranch(dst []charge, p *placementpb.Policy, ops []*pb.RequestOp, guards []*pb.Compare) []charge {
	from := len(dst)
	for _, op := range ops {
		if put := op.GetRequestPut(); put != nil {
			dst = appendPut(dst, p, put, guards)
		} else if nested := op.GetRequestTxn(); nested != nil {
			dst = appendTxn(dst, p, nested)
		}
	}
	return combine(dst, from, usage.Amount.Plus)
}

// combine sorts all[from:], and leaves one charge for each quota there.
func combine(all []charge, from int, join func(a, b usage.Amount) usage.Amount) []charge {
	slices.SortFunc(all[from:], func(a, b charge) int { return cmp.Compare(a.quota, b.quota) })
	kept := all[:from]
	for _, c := range all[from:] {
		if last := len(kept) - 1; last >= from && kept[last].quota == c.quota {
			kept[last] = charge{quota: c.quota, Amount: join(kept[last].Amount, c.Amount)}
		} else {
			kept = append(kept, c)
		}
	}
	return kept
}
