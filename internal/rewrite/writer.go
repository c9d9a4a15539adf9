package rewrite

import (
	"bytes"
	"context"
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/hawser-kv/hawser/internal/tenancy/bulkload"
)

const (
	// A plan that takes several transactions has these bounds for each, so that other clients wait little.
	partKeys  = 100
	partBytes = 256 << 10
	// etcd's default --max-txn-ops of 128 bounds the sum of the operations on each level of nested
	// transactions. So 64 groups fit, of 63 guarded writes each.
	groupKeys = 63
	wholeKeys = 64 * groupKeys
	// wholeBytes is etcd's default --max-request-bytes.
	wholeBytes = 3 << 19
	// leaseAttempts bounds the transactions in a row that miss a lease which seemed usable.
	leaseAttempts = 4
)

// Leases decides what happens to keys with a lease.
type Leases interface {
	// Usable reports whether a key can be put with a lease. It may grant the lease.
	Usable(ctx context.Context, id int64) (bool, error)
	// Forget is called when a lease that was usable has ended.
	Forget()
}

// Writer carries out one plan, in key order.
type Writer struct {
	KV     pb.KVClient
	Client bulkload.Client
	Leases Leases
	// Guarded writes a key only if it still has the mod revision that the plan saw.
	Guarded bool
	// ForceLarge writes a key even if it is too large for a transaction. Its guard is then a separate read.
	ForceLarge bool
	// Whole writes the plan as one revision if the server accepts that.
	Whole bool
	// Spares, unless nil, is asked for each write in key order, and reports a Conflict that no guard would notice.
	Spares func(key []byte) (bool, error)
	// Progress, unless nil, is told the finished fraction of a plan that takes several transactions.
	Progress func(fraction float64)

	result Result
}

// Result is what a Writer has done, also after an error.
type Result struct {
	// Tally has the steps that were to write, by what became of them.
	Tally Tally
	// Revisions counts the writes that changed something, which have the revisions from First to Last.
	Revisions, First, Last int64
	// Begun is true once a write may have been sent. One that failed may still have been applied.
	Begun bool
}

// FitsOneRevision reports whether a server with the default limits should accept the plan as one transaction.
func (p *Plan) FitsOneRevision() bool {
	return p.Tally.Writes() <= wholeKeys && p.writeBytes <= wholeBytes
}

// Write carries out the steps that write.
func (w *Writer) Write(ctx context.Context, p *Plan) (Result, error) {
	whole := w.Whole && p.FitsOneRevision()
	var batch []Step
	var size int
	var visited int64
	err := p.Each(func(s Step) error {
		if !s.Action.writes() {
			return nil
		}
		if !whole && len(batch) > 0 && (len(batch) == partKeys || size+s.size() > partBytes) {
			if err := w.commit(ctx, batch); err != nil {
				return err
			}
			batch, size = batch[:0], 0
			if w.Progress != nil {
				w.Progress(float64(visited) / float64(p.Tally.Writes()))
			}
		}
		visited++
		if spared, err := w.spares(s.Key); spared || err != nil {
			return err
		}
		s.Key, s.Value = bytes.Clone(s.Key), bytes.Clone(s.Value)
		batch = append(batch, s)
		size += s.size()
		return nil
	})
	if err == nil {
		err = w.commit(ctx, batch)
	}
	return w.result, err
}

func (w *Writer) spares(key []byte) (spared bool, err error) {
	if w.Spares != nil {
		spared, err = w.Spares(key)
	}
	if spared {
		w.result.Tally.add(Conflict, key)
	}
	return spared, err
}

// commit writes steps in one transaction, or in halves if they exceed the server's limits.
func (w *Writer) commit(ctx context.Context, steps []Step) error {
	steps, err := w.withLeases(ctx, steps, w.sendTxn)
	if !bulkload.ExceedsLimits(err) {
		return err
	}
	if half := len(steps) / 2; half > 0 {
		if err := w.commit(ctx, steps[:half]); err != nil {
			return err
		}
		return w.commit(ctx, steps[half:])
	}
	if !w.ForceLarge {
		w.result.Tally.add(TooLarge, steps[0].Key)
		return nil
	}
	if _, err = w.withLeases(ctx, steps, w.sendAlone); bulkload.ExceedsLimits(err) {
		return fmt.Errorf("key %.200q is too large for the cluster; raise its --max-request-bytes: %v", steps[0].Key, err)
	}
	return err
}

// withLeases sends the steps whose leases are usable, and returns them. It tries again if one ends in between.
func (w *Writer) withLeases(ctx context.Context, steps []Step, send func(context.Context, []Step) error) ([]Step, error) {
	for try := 1; len(steps) > 0; try++ {
		w.result.Begun = true
		usable := make([]Step, 0, len(steps))
		for _, s := range steps {
			ok, err := s.Lease == 0, error(nil)
			if !ok {
				ok, err = w.Leases.Usable(ctx, s.Lease)
			}
			switch {
			case err != nil:
				return nil, err
			case ok:
				usable = append(usable, s)
			default:
				w.result.Tally.add(LeaseEnded, s.Key)
				try = 1
			}
		}
		if steps = usable; len(steps) == 0 {
			break
		}
		if err := send(ctx, steps); try == leaseAttempts || rpctypes.Error(err) != rpctypes.ErrLeaseNotFound {
			return steps, err
		}
		w.Leases.Forget()
	}
	return nil, nil
}

// sendTxn gives each step its own guard, so that a conflict costs no other key its write, and no second revision.
func (w *Writer) sendTxn(ctx context.Context, steps []Step) error {
	operations := make([]*pb.RequestOp, len(steps))
	for i := range steps {
		operations[i] = w.operation(&steps[i])
	}
	grouped := len(steps) > partKeys
	txn := &pb.TxnRequest{Success: operations}
	if grouped {
		txn.Success = nil
		for group := range slices.Chunk(operations, groupKeys) {
			txn.Success = append(txn.Success, nested(&pb.TxnRequest{Success: group}))
		}
	}
	done, err := bulkload.Call(ctx, w.Client, w.KV.Txn, txn)
	if err != nil {
		return err
	}
	responses := done.Responses
	if grouped {
		responses = nil
		for _, group := range done.Responses {
			responses = append(responses, group.GetResponseTxn().GetResponses()...)
		}
	}
	if len(responses) != len(steps) {
		return fmt.Errorf("the server answered %d of %d operations", len(responses), len(steps))
	}
	before := w.result.Tally.Writes()
	for i, r := range responses {
		switch {
		case w.Guarded && !r.GetResponseTxn().GetSucceeded():
			w.result.Tally.add(Conflict, steps[i].Key)
		case r.GetResponseDeleteRange() == nil || r.GetResponseDeleteRange().Deleted > 0:
			w.result.Tally.add(steps[i].Action, steps[i].Key)
		}
	}
	if w.result.Tally.Writes() > before {
		w.wrote(done.Header)
	}
	return nil
}

func nested(txn *pb.TxnRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: txn}}
}

func putOf(s *Step) *pb.PutRequest { return &pb.PutRequest{Key: s.Key, Value: s.Value, Lease: s.Lease} }

func (w *Writer) operation(s *Step) *pb.RequestOp {
	write := new(pb.RequestOp)
	if s.Action == Delete {
		write.Request = &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: s.Key}}
	} else {
		write.Request = &pb.RequestOp_RequestPut{RequestPut: putOf(s)}
	}
	if !w.Guarded {
		return write
	}
	unchanged := &pb.Compare{Key: s.Key, Target: pb.Compare_MOD, TargetUnion: &pb.Compare_ModRevision{ModRevision: s.Seen}}
	return nested(&pb.TxnRequest{Compare: []*pb.Compare{unchanged}, Success: []*pb.RequestOp{write}})
}

// sendAlone writes one step without a transaction.
func (w *Writer) sendAlone(ctx context.Context, steps []Step) error {
	s := &steps[0]
	if w.Guarded {
		found, err := bulkload.Call(ctx, w.Client, w.KV.Range, &pb.RangeRequest{Key: s.Key, KeysOnly: true})
		if err != nil {
			return err
		}
		if append(found.Kvs, nil)[0].GetModRevision() != s.Seen {
			w.result.Tally.add(Conflict, s.Key)
			return nil
		}
	}
	var header *pb.ResponseHeader
	if s.Action == Delete {
		done, err := bulkload.Call(ctx, w.Client, w.KV.DeleteRange, &pb.DeleteRangeRequest{Key: s.Key})
		if err != nil || done.Deleted == 0 {
			return err
		}
		header = done.Header
	} else {
		done, err := bulkload.Call(ctx, w.Client, w.KV.Put, putOf(s))
		if err != nil {
			return err
		}
		header = done.Header
	}
	w.result.Tally.add(s.Action, s.Key)
	w.wrote(header)
	return nil
}

func (w *Writer) wrote(header *pb.ResponseHeader) {
	r := &w.result
	r.Revisions++
	r.Last = header.GetRevision()
	if r.First == 0 {
		r.First = r.Last
	}
}
