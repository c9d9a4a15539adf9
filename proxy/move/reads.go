package move

import (
	"context"
	"errors"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc"
)

// IsList reports whether the response to a request can have any number of keys. It then needs a turn from Move.BeginList.
func IsList(req *mvcc.Request) bool {
	if r := req.Range; r != nil {
		return len(r.RangeEnd) > 0 && r.Limit != 1 && !r.CountOnly
	}
	if r := req.DeleteRange; r != nil {
		return len(r.RangeEnd) > 0 && r.PrevKv
	}
	lists := func(op *pb.RequestOp) bool {
		return IsList(&mvcc.Request{Range: op.GetRequestRange(), DeleteRange: op.GetRequestDeleteRange(), Txn: op.GetRequestTxn()})
	}
	return slices.ContainsFunc(req.Txn.GetSuccess(), lists) || slices.ContainsFunc(req.Txn.GetFailure(), lists)
}

// readsOf returns the ranges of a get, or of a transaction without compares. Other operations are nil.
func readsOf(req *mvcc.Request) (reads []*pb.RangeRequest) {
	if req.Txn == nil || len(req.Txn.Compare) > 0 || len(req.Txn.Success) == 0 || len(req.Txn.Failure) > 0 {
		return []*pb.RangeRequest{req.Range}
	}
	for _, op := range req.Txn.Success {
		reads = append(reads, op.GetRequestRange())
	}
	return reads
}

// Follows reports whether a request does nothing but read revisions of the source, of which the tenant lacks one. s may be nil.
func (s *Switch) Follows(req *mvcc.Request) bool {
	if s == nil {
		return false
	}
	reads := readsOf(req)
	return !slices.ContainsFunc(reads, func(r *pb.RangeRequest) bool { return r.GetRevision() <= 0 || r.Revision > s.Final }) &&
		slices.ContainsFunc(reads, func(r *pb.RangeRequest) bool { return s.Cutover == nil || r.Revision < s.Cutover.First })
}

// ReadEarlier answers a request that the switch follows. The headers have the revision current.
func (m *Move) ReadEarlier(ctx context.Context, req *mvcc.Request, current int64, maxBytes int) (*mvcc.Result, error) {
	ctx, cancel := background.WithTimeout(ctx, m.history.timeout)
	defer cancel()
	all := &pb.TxnResponse{Header: &pb.ResponseHeader{Revision: current}, Succeeded: true}
	if err := m.history.call(ctx, func(t *background.Task, c *connection) error {
		for _, r := range readsOf(req) {
			r = proto.CloneOf(r)
			r.ProtoReflect().SetUnknown(nil) // Hawser's own fields are for root.
			resp, err := c.Range(t, r)
			if err != nil {
				return err
			}
			if maxBytes -= proto.Size(resp); maxBytes < 0 {
				return errors.New("the source's response is too large")
			}
			resp.Header = &pb.ResponseHeader{Revision: current}
			all.Responses = append(all.Responses, &pb.ResponseOp{Response: &pb.ResponseOp_ResponseRange{ResponseRange: resp}})
		}
		return nil
	}); err != nil {
		return nil, err
	}
	if req.Txn == nil {
		return &mvcc.Result{Range: all.Responses[0].GetResponseRange()}, nil
	}
	return &mvcc.Result{Txn: all}, nil
}
