package online

import (
	"bytes"
	"context"
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/tenancy"
)

const (
	// etcd's default --max-txn-ops of 128 bounds the sum of the operations on each level of nested
	// transactions. So 64 groups fit, of 63 guarded writes each.
	groupKeys = 63
	wholeKeys = 64 * groupKeys
	// wholeBytes is etcd's default --max-request-bytes, less room for the groups and for the header of a log entry.
	wholeBytes = 3<<19 - 2<<10
)

// wholeTxn measures a transaction of guarded writes, until it is too large.
type wholeTxn struct{ keys, bytes int }

func (t *wholeTxn) add(s *Step) {
	if t.fits() {
		t.keys++
		t.bytes += proto.Size(&pb.TxnRequest{Success: []*pb.RequestOp{guarded(s)}})
	}
}

// fits reports whether a server with the default limits accepts the transaction.
func (t *wholeTxn) fits() bool { return t.keys <= wholeKeys && t.bytes <= wholeBytes }

func nested(txn *pb.TxnRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: txn}}
}

func putOf(s *Step) *pb.PutRequest { return &pb.PutRequest{Key: s.Key, Value: s.Value, Lease: s.Lease} }

func unguarded(s *Step) *pb.RequestOp {
	if s.Action == ActionDelete {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: s.Key}}}
	}
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: putOf(s)}}
}

func guarded(s *Step) *pb.RequestOp {
	unchanged := &pb.Compare{Key: s.Key, Target: pb.Compare_MOD, TargetUnion: &pb.Compare_ModRevision{ModRevision: s.Seen}}
	if created := s.object.standIn; created != 0 {
		unchanged.Target, unchanged.TargetUnion = pb.Compare_CREATE, &pb.Compare_CreateRevision{CreateRevision: created}
	}
	return nested(&pb.TxnRequest{Compare: []*pb.Compare{unchanged}, Success: []*pb.RequestOp{unguarded(s)}})
}

// retryCall makes one request without the writer's lock. It repeats one that is safe to repeat, if its answer is lost.
// It then reports that an earlier try may have been applied.
func retryCall[Req, Resp any](ctx context.Context, w *Rewriter, repeatable bool,
	rpc func(context.Context, Req, ...grpc.CallOption) (Resp, error), req Req) (_ Resp, repeated bool, _ error) {
	transient := func(err error) bool {
		lost := repeatable && tenancy.Unanswered(err)
		repeated = repeated || lost
		return lost
	}
	w.mu.Unlock()
	defer w.mu.Lock()
	resp, err := tenancy.Repeat(ctx, w.Timeout, transient, rpc, req)
	return resp, repeated, err
}

// get returns a key, or nil if it is absent, and the present revision.
func (w *Rewriter) get(ctx context.Context, key []byte) (_ *mvccpb.KeyValue, revision int64, _ error) {
	found, _, err := retryCall(ctx, w, true, w.KV.Range, &pb.RangeRequest{Key: key})
	return append(found.GetKvs(), nil)[0], found.GetHeader().GetRevision(), err
}

// outcome says for each step of a request whether it has changed its key.
type outcome []bool

// transact gives each step its own guard, so that a conflict costs no other key its write, and no second revision.
func (w *Rewriter) transact(ctx context.Context, steps []Step) (outcome, error) {
	operation := unguarded
	if w.Guarded {
		operation = guarded
	}
	txn, grouped := new(pb.TxnRequest), len(steps) > partKeys
	for i := range steps {
		txn.Success = append(txn.Success, operation(&steps[i]))
	}
	if operations := txn.Success; grouped {
		txn.Success = nil
		for group := range slices.Chunk(operations, groupKeys) {
			txn.Success = append(txn.Success, nested(&pb.TxnRequest{Success: group}))
		}
	}
	w.result.Begun = true
	earlier := max(w.After, w.result.Last)
	done, repeated, err := retryCall(ctx, w, w.Guarded, w.KV.Txn, txn)
	if err != nil {
		return nil, err
	}
	responses := done.Responses
	if grouped {
		responses = nil
		for _, group := range done.Responses {
			responses = append(responses, group.GetResponseTxn().GetResponses()...)
		}
	}
	if len(responses) != len(steps) {
		return nil, fmt.Errorf("the server answered %d of %d operations", len(responses), len(steps))
	}
	var o outcome
	for _, r := range responses {
		o = append(o, r.GetResponseTxn().GetSucceeded() || r.GetResponsePut() != nil || r.GetResponseDeleteRange().GetDeleted() > 0)
	}
	if revision := done.Header.GetRevision(); slices.Contains(o, true) {
		w.result.wrote(revision, revision)
	}
	if repeated {
		err = w.findApplied(ctx, steps, o, earlier)
	}
	return o, err
}

// findApplied marks the steps whose guards have failed because a try without an answer was applied. earlier is a
// revision from before that try. Only a put shows its exact revision.
func (w *Rewriter) findApplied(ctx context.Context, steps []Step, o outcome, earlier int64) error {
	var first, last int64
	for i, s := range steps {
		if o[i] {
			continue
		}
		found, revision, err := w.get(ctx, s.Key)
		switch {
		case err != nil:
			return err
		case s.Action == ActionDelete && found == nil:
			if o[i] = true; last == 0 {
				first, last = earlier+1, revision
			}
		case s.Action != ActionDelete && found != nil && found.Lease == s.Lease && bytes.Equal(found.Value, s.Value):
			o[i], first, last = true, found.ModRevision, found.ModRevision
		}
	}
	if last != 0 {
		w.result.wrote(first, last)
	}
	return nil
}

// writeAlone writes one step without a transaction.
func (w *Rewriter) writeAlone(ctx context.Context, steps []Step) (outcome, error) {
	s, o := &steps[0], outcome{false}
	if w.Guarded {
		if found, _, err := w.get(ctx, s.Key); err != nil || found.GetModRevision() != s.Seen {
			return o, err
		}
	}
	var header *pb.ResponseHeader
	if s.Action == ActionDelete {
		done, _, err := retryCall(ctx, w, false, w.KV.DeleteRange, &pb.DeleteRangeRequest{Key: s.Key})
		if err != nil || done.Deleted == 0 {
			return o, err
		}
		header = done.Header
	} else {
		done, _, err := retryCall(ctx, w, false, w.KV.Put, putOf(s))
		if err != nil {
			return o, err
		}
		header = done.Header
	}
	w.result.wrote(header.GetRevision(), header.GetRevision())
	o[0] = true
	return o, nil
}
