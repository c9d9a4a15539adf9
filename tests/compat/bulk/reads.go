package bulk

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/tests/compat"
)

func (r *run) readSome() {
	for range between(r.rng, 2, 8) {
		r.readOnce()
	}
	if len(r.leases) > 0 && r.chance(15) {
		r.listLease(oneOf(r.rng, r.leases...))
	}
}

// readOnce compares one read of any shape.
func (r *run) readOnce() {
	if r.chance(1) {
		r.compareRanking()
		return
	}
	if r.chance(10) {
		r.read(compat.Txn, r.drawReadTxn())
		return
	}
	// The revision before a write may be compacted or skipped.
	kind, request := compat.Range, r.drawRange(oneOf(r.rng, 0, 0, 0, r.drawRevision(), r.drawRevision()-1))
	if r.chance(5) {
		kind = compat.RangeStream
	}
	r.read(kind, request)
	if r.chance(15) {
		r.read(kind, request) // this one uses what the first has cached
	}
}

// countToEdge counts from a place to the nearer end of its table, which is where the table grows.
func (r *run) countToEdge(p place) {
	s := p.table.span()
	if p.n-p.table.lo < p.table.hi-p.n {
		s.end = p.key()
	} else {
		s.key = p.key()
	}
	r.read(compat.Range, &pb.RangeRequest{Key: s.key, RangeEnd: s.end, Limit: 1, CountOnly: r.chance(50)})
}

// drawRange returns a count or a page of any span, or a request for which etcd reads all of its
// span, which is mostly a narrower one.
func (r *run) drawRange(revision int64) *pb.RangeRequest {
	s, narrow := r.drawSpan(), r.drawBlock(r.drawWidth()).span()
	request := &pb.RangeRequest{Revision: revision, KeysOnly: r.chance(30), Limit: oneOf[int64](r.rng, 1, 1, 2, 10, 100, 500)}
	switch r.rng.IntN(16) {
	case 0, 1, 2:
		request.CountOnly = true
	case 3:
		s = span{key: r.drawPlace().key()}
	case 4:
		s, request.Limit = narrow, oneOf[int64](r.rng, 0, runKeys, spanDeletionKeys)
	case 5:
		s = oneOf(r.rng, narrow, narrow, narrow, s)
		r.drawSort(request)
	case 6:
		s = oneOf(r.rng, narrow, narrow, narrow, s)
		r.drawFilter(request)
	case 7:
		s = oneOf(r.rng, narrow, narrow, narrow, s)
		request.SortOrder = pb.RangeRequest_DESCEND
	}
	request.Key, request.RangeEnd = s.key, s.end
	return request
}

func (r *run) drawRangeOp() *pb.RequestOp {
	return rangeOp(r.drawRange(oneOf(r.rng, 0, 0, r.drawRevision())))
}

func (r *run) drawReadTxn() *pb.TxnRequest {
	return &pb.TxnRequest{
		Compare: r.drawCompares(),
		Success: []*pb.RequestOp{r.drawRangeOp(), r.drawRangeOp()},
		Failure: []*pb.RequestOp{r.drawRangeOp()},
	}
}

// drawCompares asks whether a key or a block is older than some revision.
func (r *run) drawCompares() []*pb.Compare {
	s := oneOf(r.rng, span{key: r.drawPlace().key()}, r.drawBlock(r.drawWidth()).span())
	return []*pb.Compare{{
		Key: s.key, RangeEnd: s.end, Target: pb.Compare_MOD, Result: pb.Compare_LESS,
		TargetUnion: &pb.Compare_ModRevision{ModRevision: r.drawRevision() + 1},
	}}
}

// paginate lists a span at one revision, as Kubernetes does, while its keys change.
func (r *run) paginate() {
	s := r.drawSpan()
	request := &pb.RangeRequest{
		Key: s.key, RangeEnd: s.end, Revision: r.drawRevision(), KeysOnly: r.chance(30), Limit: oneOf[int64](r.rng, 50, 500, runKeys),
	}
	r.note("paginate %v", request)
	for page := 0; page < 20 && r.nextPage(request); page++ {
		r.write(compat.Put, &pb.PutRequest{Key: request.Key, Value: r.smallValue()})
	}
}

func (r *run) compareAllKeys() {
	r.note("compare all keys")
	request := &pb.RangeRequest{Key: allKeys.key, RangeEnd: allKeys.end, Limit: 5000}
	for r.nextPage(request) {
	}
}

// nextPage compares one page. If there are more, it moves the request to the next one.
func (r *run) nextPage(request *pb.RangeRequest) (more bool) {
	page := r.read(compat.Range, request).Response().(*pb.RangeResponse)
	if page.More {
		request.Key = append(page.Kvs[len(page.Kvs)-1].Key, 0)
	}
	return page.More
}
