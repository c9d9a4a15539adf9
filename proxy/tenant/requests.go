package tenant

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/importmark"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Requests are copied, because the audit log and a standby use the originals. Values are shared. Each
// field is named, so one that etcd adds later reaches the store only once it is handled here.

// Request returns the request to run for one that has passed mvcc.CheckRequest. A tenant's user imports nothing.
func (s Space) Request(r *mvcc.Request) *mvcc.Request {
	if s.t == nil {
		return r
	}
	stored := *r
	stored.Import, stored.Revisions = nil, s.revisions()
	switch {
	case r.Range != nil:
		stored.Range = s.rangeRequest(r.Range)
	case r.Put != nil:
		stored.Put = s.put(r.Put)
	case r.DeleteRange != nil:
		stored.DeleteRange = s.deleteRange(r.DeleteRange)
	case r.Txn != nil:
		stored.Txn = s.txn(r.Txn)
	}
	return &stored
}

func (s Space) revisions() importmark.Revisions {
	return importmark.Revisions{Shown: s.t.SourceRevisions, Ceiling: s.t.ImportCeiling, Ended: s.t.Created}
}

// rangeRequest also translates the revisions of an import's source (R18).
func (s Space) rangeRequest(r *pb.RangeRequest) *pb.RangeRequest {
	key, end := s.storedInterval(r.GetKey(), r.GetRangeEnd())
	stored := &pb.RangeRequest{
		Key: key, RangeEnd: end, Limit: r.GetLimit(), Revision: tenancy.CutoverRead(s.t, r.GetRevision()), SortOrder: r.GetSortOrder(), SortTarget: r.GetSortTarget(),
		Serializable: r.GetSerializable(), KeysOnly: r.GetKeysOnly(), CountOnly: r.GetCountOnly(),
		MinModRevision: r.GetMinModRevision(), MaxModRevision: r.GetMaxModRevision(),
		MinCreateRevision: r.GetMinCreateRevision(), MaxCreateRevision: r.GetMaxCreateRevision(),
	}
	if !s.t.SourceRevisions && s.revisions().OfSource(stored.MaxModRevision) {
		stored.Revision = 1 // below the floor, because the filter would hide all imported keys
	}
	return stored
}

func (s Space) put(r *pb.PutRequest) *pb.PutRequest {
	return &pb.PutRequest{
		Key: s.storedKey(r.GetKey()), Value: r.GetValue(), Lease: s.StoredLease(r.GetLease()),
		PrevKv: r.GetPrevKv(), IgnoreValue: r.GetIgnoreValue(), IgnoreLease: r.GetIgnoreLease(),
	}
}

func (s Space) deleteRange(r *pb.DeleteRangeRequest) *pb.DeleteRangeRequest {
	key, end := s.storedInterval(r.GetKey(), r.GetRangeEnd())
	return &pb.DeleteRangeRequest{Key: key, RangeEnd: end, PrevKv: r.GetPrevKv()}
}

func (s Space) txn(r *pb.TxnRequest) *pb.TxnRequest {
	t := &pb.TxnRequest{Compare: make([]*pb.Compare, len(r.GetCompare())), Success: s.ops(r.GetSuccess()), Failure: s.ops(r.GetFailure())}
	for i, c := range r.GetCompare() {
		t.Compare[i] = s.compare(c)
	}
	return t
}

func (s Space) compare(c *pb.Compare) *pb.Compare {
	key, end := s.storedInterval(c.GetKey(), c.GetRangeEnd())
	stored := &pb.Compare{Key: key, RangeEnd: end, Result: c.GetResult(), Target: c.GetTarget(), TargetUnion: c.GetTargetUnion()}
	ids, ordered := tenancy.LeaseMappingOf(s.t), c.GetResult() == pb.Compare_GREATER || c.GetResult() == pb.Compare_LESS
	switch id := c.GetLease(); {
	case id == 0: // the mapping keeps the sign
	case ordered && len(ids.Secret) > 0:
		ids.Annotate(stored)
	case ordered && id >= placementpb.TenantLeaseIDs: // not below any lease of the tenant
		stored.TargetUnion = &pb.Compare_Lease{Lease: max(id, ids.Base+(placementpb.TenantLeaseIDs-1))}
	default:
		stored.TargetUnion = &pb.Compare_Lease{Lease: ids.Stored(id)}
	}
	return stored
}

func (s Space) ops(ops []*pb.RequestOp) []*pb.RequestOp {
	stored := make([]*pb.RequestOp, len(ops))
	for i, op := range ops {
		stored[i] = &pb.RequestOp{}
		switch u := op.GetRequest().(type) {
		case *pb.RequestOp_RequestRange:
			stored[i].Request = &pb.RequestOp_RequestRange{RequestRange: s.rangeRequest(u.RequestRange)}
		case *pb.RequestOp_RequestPut:
			stored[i].Request = &pb.RequestOp_RequestPut{RequestPut: s.put(u.RequestPut)}
		case *pb.RequestOp_RequestDeleteRange:
			stored[i].Request = &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: s.deleteRange(u.RequestDeleteRange)}
		case *pb.RequestOp_RequestTxn:
			stored[i].Request = &pb.RequestOp_RequestTxn{RequestTxn: s.txn(u.RequestTxn)}
		}
	}
	return stored
}

// WatchInterval returns the interval to watch, as etcd names it. An empty key is the smallest one.
func (s Space) WatchInterval(key, rangeEnd []byte) (_, _ []byte) {
	if len(key) == 0 {
		key = []byte{0}
	}
	if s.t == nil {
		return key, rangeEnd
	}
	return s.storedInterval(key, rangeEnd)
}

// WatchStart returns the start revision of a watcher that asks for one, or with 0 for those after
// current. The tenant can read the state at its creation, but the events that led to it are not its own.
// A watcher that continues from the source of an import starts after those too.
func (s Space) WatchStart(asked, current int64) int64 {
	if _, continues := tenancy.CutoverWatch(s.t, asked); continues {
		return s.t.Created + 1
	}
	if created := s.t.GetCreated(); created > 1 && (asked == created || asked == 0 && current < created) {
		return created + 1
	}
	return asked
}

// compactedRevision is below every compacted revision, also -1 (etcd/T6).
const compactedRevision = -2

// NamesRevision reports whether any range of a request names a revision.
func NamesRevision(r *mvcc.Request) bool {
	return r.Range.GetRevision() > 0 || anyRange(r.Txn, func(r *pb.RangeRequest) bool { return r.GetRevision() != 0 })
}

// AboveFloors applies the floors to a stored request. floor returns the highest one in [start, end),
// where an empty end is that of the keyspace. A range below its floor gets mvcc.ErrCompacted. In a
// transaction it fails only if its branch is taken, so there it is given a revision that always fails.
func AboveFloors(r *mvcc.Request, floor func(start, end []byte) int64) (*mvcc.Request, error) {
	below := func(r *pb.RangeRequest) bool {
		if r.GetRevision() == 0 {
			return false
		}
		span := (&mvcc.Request{Range: r}).Spans()[0]
		return r.Revision < floor(span.Start, span.End)
	}
	if r.Range.GetRevision() > 0 && below(r.Range) {
		return nil, mvcc.ErrCompacted
	}
	if !anyRange(r.Txn, below) {
		return r, nil
	}
	marked := *r
	marked.Txn = proto.CloneOf(r.Txn)
	anyRange(marked.Txn, func(r *pb.RangeRequest) bool {
		if below(r) {
			r.Revision = compactedRevision
		}
		return false
	})
	return &marked, nil
}

// anyRange visits the ranges in all branches of a transaction, until f returns true.
func anyRange(t *pb.TxnRequest, f func(*pb.RangeRequest) bool) bool {
	return mvcc.AnyOp(t, func(op *pb.RequestOp) bool { return op.GetRequestRange() != nil && f(op.GetRequestRange()) })
}
