package mvcc

import (
	"bytes"
	"slices"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/internal/stages"
	"github.com/hawser-kv/hawser/proto/importmark"
)

// Request is one of etcd's KV requests; exactly one of the pointers is set. The request
// is not changed by this package, and what is evaluated from it may alias it:
// nobody may change it while a Result of it is in use.
type Request struct {
	Put         *pb.PutRequest
	DeleteRange *pb.DeleteRangeRequest
	Txn         *pb.TxnRequest
	Range       *pb.RangeRequest
	// Import is nil unless Txn is that of an import (R18). Only root may send one.
	Import *importmark.Import
	// Revisions says what the mod revisions in the request mean.
	Revisions importmark.Revisions
	// Permit is under which state of authentication the request was allowed (R9), for
	// who orders it; this package does not look at it.
	Permit uint64
	// Abandoned, if not nil, is set when the client has left. A replica on the same node then
	// drops the request unless it has evaluated it. This package does not look at it either.
	Abandoned *atomic.Bool
	// Stages, if not nil, records where the request's time goes. This package only carries it.
	Stages *stages.Stopwatch
	// Stopwatch, if not nil, has run since the request's timeout began. This package only carries it.
	Stopwatch interface{ Milliseconds() int64 }

	class Class
}

// Access is a span of keys that a request may touch.
type Access struct {
	Start []byte
	End   []byte // excluded; nil: to the end of the keyspace
	Write bool   // may put or delete in the span; reads otherwise
}

// interval turns etcd's (key, range_end) into [start, end), end nil for the end
// of the keyspace: no range_end is one key, "\x00" all from key on (etcd/R1). It
// allocates for one key. start >= end is an empty interval.
func interval(key, rangeEnd []byte) (start, end []byte) {
	switch {
	case len(rangeEnd) == 0:
		b := make([]byte, len(key)+1)
		copy(b, key)
		return b[:len(key):len(key)], b
	case len(rangeEnd) == 1 && rangeEnd[0] == 0:
		return key, nil
	}
	return key, rangeEnd
}

// IsOneKey reports whether only its first key is in [start, end).
func IsOneKey(start, end []byte) bool {
	n := len(start)
	return len(end) == n+1 && end[n] == 0 && bytes.Equal(end[:n], start)
}

// emptyInterval says whether [start, end) holds no key.
func emptyInterval(start, end []byte) bool {
	return end != nil && bytes.Compare(start, end) >= 0
}

// Spans returns every span that the request may touch, in the order of the
// request: compares, both branches, nested transactions. Spans may overlap and
// repeat. An empty interval (range_end <= key) counts as its first key, so that
// every request has a place where it is evaluated.
func (r *Request) Spans() []Access {
	switch {
	case r.Put != nil:
		return onlyAccess(r.Put.Key, nil, true)
	case r.DeleteRange != nil:
		return onlyAccess(r.DeleteRange.Key, r.DeleteRange.RangeEnd, true)
	case r.Range != nil:
		return onlyAccess(r.Range.Key, r.Range.RangeEnd, false)
	case r.Txn != nil:
		list := accessList{spans: make([]Access, 0, countAccesses(r.Txn))}
		list.addTxn(r.Txn)
		return list.spans
	}
	return nil
}

// countAccesses returns an upper bound on the spans of a transaction.
func countAccesses(txn *pb.TxnRequest) int {
	n := len(txn.GetCompare())
	for _, ops := range [2][]*pb.RequestOp{txn.GetSuccess(), txn.GetFailure()} {
		for _, op := range ops {
			if n++; op.GetRequestTxn() != nil {
				n += countAccesses(op.GetRequestTxn())
			}
		}
	}
	return n
}

// onlyAccess returns the spans of one operation. Those of a short key take one allocation.
func onlyAccess(key, rangeEnd []byte, write bool) []Access {
	const room = 72
	n := len(key)
	if len(rangeEnd) > 0 || n >= room {
		var list accessList
		list.add(key, rangeEnd, write)
		return list.spans
	}
	one := new(struct {
		spans [1]Access
		key   [room]byte
	})
	copy(one.key[:], key)
	one.spans[0] = Access{one.key[:n:n], one.key[: n+1 : n+1], write}
	return one.spans[:]
}

// accessList collects the spans of a request. The bounds of its single keys share a few allocations.
type accessList struct {
	spans []Access
	// room is unused memory for bounds.
	room []byte
}

// maxBoundsBytes limits an allocation for the bounds of several keys.
const maxBoundsBytes = 4 << 10

func (l *accessList) addTxn(txn *pb.TxnRequest) {
	for _, c := range txn.GetCompare() {
		l.add(c.GetKey(), c.GetRangeEnd(), false)
	}
	for _, ops := range [2][]*pb.RequestOp{txn.GetSuccess(), txn.GetFailure()} {
		for _, op := range ops {
			switch o := op.GetRequest().(type) {
			case *pb.RequestOp_RequestRange:
				l.add(o.RequestRange.GetKey(), o.RequestRange.GetRangeEnd(), false)
			case *pb.RequestOp_RequestPut:
				l.add(o.RequestPut.GetKey(), nil, true)
			case *pb.RequestOp_RequestDeleteRange:
				l.add(o.RequestDeleteRange.GetKey(), o.RequestDeleteRange.GetRangeEnd(), true)
			case *pb.RequestOp_RequestTxn:
				l.addTxn(o.RequestTxn)
			}
		}
	}
}

// add adds the span of an operation.
func (l *accessList) add(key, rangeEnd []byte, write bool) {
	if len(rangeEnd) > 0 {
		if start, end := interval(key, rangeEnd); !emptyInterval(start, end) {
			l.spans = append(l.spans, Access{start, end, write})
			return
		}
	}
	end := l.endOf(key)
	l.spans = append(l.spans, Access{end[:len(key):len(key)], end, write})
}

// endOf returns a copy of a key with a zero appended. Successive operations on the same key share it.
func (l *accessList) endOf(key []byte) []byte {
	if last := len(l.spans) - 1; last >= 0 && IsOneKey(key, l.spans[last].End) {
		return l.spans[last].End
	}
	size := len(key) + 1
	if len(l.room) < size {
		l.room = make([]byte, l.roomFor(size))
	}
	end := l.room[:size:size]
	l.room = l.room[size:]
	copy(end, key)
	return end
}

// roomFor returns how much to allocate for a bound. The first key is often the only one. After it, the keys
// that are left are likely of one size.
func (l *accessList) roomFor(size int) int {
	if len(l.spans) == 0 {
		return size
	}
	left := cap(l.spans) - len(l.spans)
	return max(min(left*size, maxBoundsBytes), size)
}

// IsReadOnly says whether the request can change nothing whatever the state is.
// As in etcd a nested transaction makes its parent a writing one (etcd/T10).
func (r *Request) IsReadOnly() bool {
	if r.Txn == nil {
		return r.Range != nil
	}
	return allOps(r.Txn, func(op *pb.RequestOp) bool { return isRange(op) })
}

// IsSerializable says whether the request may be answered from a state that is
// not the newest: a serializable range, or a transaction of nothing but such
// ranges, also one without any operation (etcd/R10, etcd/T10).
func (r *Request) IsSerializable() bool {
	if r.Txn == nil {
		return r.Range.GetSerializable()
	}
	return allOps(r.Txn, func(op *pb.RequestOp) bool { return isRange(op) && op.GetRequestRange().GetSerializable() })
}

// HasPut reports whether the request has a put, in any branch.
func (r *Request) HasPut() bool {
	return r.Put != nil || AnyOp(r.Txn, func(op *pb.RequestOp) bool { return op.GetRequestPut() != nil })
}

// AnyOp visits the operations of a transaction, which may be nil, in both branches and in nested transactions, until f
// returns true.
func AnyOp(txn *pb.TxnRequest, f func(*pb.RequestOp) bool) bool {
	return txn != nil && !allOps(txn, func(op *pb.RequestOp) bool { return !f(op) && !AnyOp(op.GetRequestTxn(), f) })
}

func isRange(op *pb.RequestOp) bool {
	_, ok := op.GetRequest().(*pb.RequestOp_RequestRange)
	return ok
}

func allOps(txn *pb.TxnRequest, ok func(*pb.RequestOp) bool) bool {
	fails := func(op *pb.RequestOp) bool { return !ok(op) }
	return !slices.ContainsFunc(txn.GetSuccess(), fails) && !slices.ContainsFunc(txn.GetFailure(), fails)
}
