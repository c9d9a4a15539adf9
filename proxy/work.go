package proxy

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/proxy/guard"
	"github.com/hawser-kv/hawser/proxy/spill"
)

const (
	// rowsPerRequest keys or leases that a call reads or deletes count as one more request.
	rowsPerRequest = 100
	// statusRequests is what a tenant's status counts as, because it measures the tenant's size.
	statusRequests = 8
)

// work is what a call has caused beyond one request and the bytes of its messages.
type work struct{ requests, rows, bytes int64 }

func (w work) furtherRequests() int64 { return w.requests + w.rows/rowsPerRequest }

// workOfResponse returns the work of a call outside the KV service.
func workOfResponse(response any) work {
	switch r := response.(type) {
	case *pb.StatusResponse:
		return work{requests: statusRequests - 1}
	case *pb.LeaseLeasesResponse:
		return work{rows: int64(len(r.Leases))}
	case *pb.LeaseTimeToLiveResponse:
		return work{rows: int64(len(r.Keys))}
	}
	return work{}
}

// operations counts the compares of a transaction or the operations of a branch, whichever are most. So a
// compare-and-swap is one.
func operations(t *pb.TxnRequest) int64 {
	most := int64(len(t.GetCompare()))
	for _, ops := range [2][]*pb.RequestOp{t.GetSuccess(), t.GetFailure()} {
		var n int64
		for _, op := range ops {
			n += operations(op.GetRequestTxn())
		}
		most = max(most, n)
	}
	return max(most, 1)
}

// writeWork gathers the work of a write, which is evaluated where no scanner counts it.
type writeWork struct {
	work
	// unknown has a read for each part whose size neither the request nor the response shows.
	unknown []*pb.RequestOp
}

func (w *writeWork) ask(r *pb.RangeRequest) {
	r.Serializable = true
	w.unknown = append(w.unknown, &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: r}})
}

func (w *writeWork) put(r *pb.PutRequest) {
	if r.GetIgnoreValue() { // it stores the value again
		w.ask(&pb.RangeRequest{Key: r.Key})
	}
}

func (w *writeWork) delete(r *pb.DeleteRangeRequest, resp *pb.DeleteRangeResponse) {
	if deleted := resp.GetDeleted(); deleted > 1 { // it stores a tombstone for each
		w.rows, w.bytes = w.rows+deleted, w.bytes+(deleted-1)*int64(len(r.GetKey()))
	}
}

// rowsOfGet returns the rows that a get has visited: all of its interval if it may have scanned more than it returns.
func rowsOfGet(r *pb.RangeRequest, resp *pb.RangeResponse) int64 {
	filters := r.GetMinModRevision()|r.GetMaxModRevision()|r.GetMinCreateRevision()|r.GetMaxCreateRevision() != 0
	if filters || r.GetSortTarget() != pb.RangeRequest_KEY {
		return resp.GetCount()
	}
	return spill.Count(resp.GetKvs())
}

// branchOf returns the operations of the branch that has run, or without a response those for success.
func branchOf(r *pb.TxnRequest, resp *pb.TxnResponse) []*pb.RequestOp {
	if resp == nil || resp.Succeeded {
		return r.GetSuccess()
	}
	return r.GetFailure()
}

// txn follows the branches that were taken.
func (w *writeWork) txn(r *pb.TxnRequest, resp *pb.TxnResponse) {
	for _, c := range r.GetCompare() {
		if len(c.GetRangeEnd()) > 0 {
			w.ask(&pb.RangeRequest{Key: c.Key, RangeEnd: c.RangeEnd, CountOnly: true})
		}
	}
	ops := branchOf(r, resp)
	for i, answer := range resp.GetResponses() {
		w.put(ops[i].GetRequestPut())
		w.delete(ops[i].GetRequestDeleteRange(), answer.GetResponseDeleteRange())
		w.rows += rowsOfGet(ops[i].GetRequestRange(), answer.GetResponseRange())
		w.txn(ops[i].GetRequestTxn(), answer.GetResponseTxn())
	}
}

// chargeWork charges a caller's rate limits for a stored request that has run. scanner and res may be nil. What
// a read has scanned counts also if it failed.
func (s *kvServer) chargeWork(ctx context.Context, c *guard.Caller, req *mvcc.Request, scanner *admission.Scanner, res *mvcc.Result) {
	if !s.Limiter.LimitsRates() {
		return
	}
	var room [2]*admission.UserRate
	rs := rates(room[:0]).with(s.Limiter, c)
	if len(rs) == 0 {
		return
	}
	w := writeWork{work: work{requests: operations(req.Txn) - 1}}
	switch {
	case scanner != nil:
		w.rows, w.bytes = scanner.Rows, scanner.Bytes
		if res != nil { // its response is charged when it is sent
			w.bytes = max(w.bytes-int64(rs.size(res.Response())), 0)
		}
	case res != nil:
		w.put(req.Put)
		w.delete(req.DeleteRange, res.DeleteRange)
		w.txn(req.Txn, res.Txn)
	}
	if len(w.unknown) > 0 {
		s.measure(ctx, &w)
	}
	rs.spend(w.work)
}

// measure adds the unknown parts of a write, with one read. If that fails, each counts as the largest request.
func (s *kvServer) measure(ctx context.Context, w *writeWork) {
	res, err := s.Router.Do(ctx, &mvcc.Request{Txn: &pb.TxnRequest{Success: w.unknown}, Permit: placementpb.Unchecked})
	if err != nil {
		w.bytes += int64(len(w.unknown) * s.MaxRequestBytes)
		return
	}
	for _, answer := range res.Txn.Responses {
		w.rows, w.bytes = w.rows+answer.GetResponseRange().GetCount(), w.bytes+int64(proto.Size(answer))
	}
}
