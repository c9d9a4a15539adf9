package mvcc

import (
	"bytes"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc/spans"
)

// hasDuplicate applies the duplicate rule (etcd/T3) to a branch and the transactions nested in it.
func hasDuplicate(ops []*pb.RequestOp) bool {
	if _, ok := putsAscend(nil, ops); ok {
		return false
	}
	w := written{puts: make(map[string]struct{}, len(ops))}
	w.count(ops)
	return !w.add(ops)
}

// putsAscend reports whether operations delete nothing and, with the nested ones, put keys that ascend from above last.
// It returns the last of them.
func putsAscend(last []byte, ops []*pb.RequestOp) (_ []byte, ok bool) {
	for _, op := range ops {
		switch o := op.GetRequest().(type) {
		case *pb.RequestOp_RequestPut:
			ok, last = bytes.Compare(last, o.RequestPut.GetKey()) < 0, o.RequestPut.GetKey()
		case *pb.RequestOp_RequestTxn:
			if last, ok = putsAscend(last, o.RequestTxn.GetSuccess()); ok {
				last, ok = putsAscend(last, o.RequestTxn.GetFailure())
			}
		default:
			ok = op.GetRequestDeleteRange() == nil
		}
		if !ok {
			return nil, false
		}
	}
	return last, true
}

// written holds the writes that the next put of a request must not collide with.
type written struct {
	puts    map[string]struct{}
	deletes spans.Tree[struct{}]
	// log has all writes in the order of their visit. A put has no End, and a delete's index is its place in deletes.
	log []Access
	// longerSuccess has the transactions whose success branch has more operations than their failure branch.
	longerSuccess map[*pb.TxnRequest]bool
}

// count returns the number of operations, with the nested ones, and fills longerSuccess.
func (w *written) count(ops []*pb.RequestOp) int {
	n := len(ops)
	for _, op := range ops {
		if txn := op.GetRequestTxn(); txn != nil {
			success, failure := w.count(txn.Success), w.count(txn.Failure)
			if w.longerSuccess == nil {
				w.longerSuccess = make(map[*pb.TxnRequest]bool)
			}
			w.longerSuccess[txn] = success > failure
			n += success + failure
		}
	}
	return n
}

// add notes the writes of a branch, and reports whether none of its puts collides. The order is etcd's and shows: what a
// nested transaction puts is held against the deletes of this level and of the nested ones before it, but not of those after it.
//
// As in etcd, a delete with range_end "\x00" (all from key on) counts as the
// interval [key, "\x00"), which is empty: nothing collides with it.
func (w *written) add(ops []*pb.RequestOp) bool {
	for _, op := range ops {
		if d := op.GetRequestDeleteRange(); d != nil {
			if start, end := interval(d.Key, d.RangeEnd); bytes.Compare(start, end) < 0 {
				w.note(Access{Start: start, End: end})
			}
		}
	}
	for _, op := range ops {
		if txn := op.GetRequestTxn(); txn != nil && !w.addBranches(txn) {
			return false
		}
	}
	for _, op := range ops {
		if p := op.GetRequestPut(); p != nil {
			_, collides := w.puts[string(p.Key)]
			if w.deletes.Stab(p.Key, func(struct{}) { collides = true }); collides {
				return false
			}
			w.note(Access{Start: p.Key})
		}
	}
	return true
}

// addBranches adds both branches of a transaction. Only one of them runs, so the first is hidden from the second. The
// shorter one goes first, so that a write is hidden at most log n times, however deep it is nested.
func (w *written) addBranches(txn *pb.TxnRequest) bool {
	first, second := txn.Success, txn.Failure
	if w.longerSuccess[txn] {
		first, second = second, first
	}
	from := len(w.log)
	if !w.add(first) {
		return false
	}
	to := len(w.log)
	w.setVisible(from, to, false)
	if !w.add(second) {
		return false
	}
	w.setVisible(from, to, true)
	return true
}

func (w *written) note(write Access) {
	w.log = append(w.log, write)
	w.setVisible(len(w.log)-1, len(w.log), true)
}

// setVisible adds the writes of log[from:to] to puts and deletes, or removes them.
func (w *written) setVisible(from, to int, visible bool) {
	for i, a := range w.log[from:to] {
		switch isPut := a.End == nil; {
		case isPut && visible:
			w.puts[string(a.Start)] = struct{}{}
		case isPut:
			delete(w.puts, string(a.Start))
		case visible:
			w.deletes.Set(a.Start, a.End, uint64(from+i), struct{}{})
		default:
			w.deletes.Delete(a.Start, a.End, uint64(from+i))
		}
	}
}
