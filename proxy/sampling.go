package proxy

import (
	"context"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/proxy/guard"
	"github.com/hawser-kv/hawser/proxy/inspect"
	"github.com/hawser-kv/hawser/proxy/origin"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/spill"
)

// sampling offers the operations of one client to the sampler, under their stored keys.
type sampling struct {
	sampler *inspect.Sampler
	ctx     context.Context
	user    string
	// prefix is that of the client's tenant, if the keys are the tenant's view of the stored ones.
	prefix []byte
	// scanned is what the request has scanned and no operation has been charged for yet.
	scanned scanTotals
	// inTxn is set for a transaction. offered then says whether it has had a read, and a write.
	inTxn   bool
	offered [2]bool
}

// scanTotals are the rows that a read has visited, and their bytes, if they are known.
type scanTotals struct {
	known       bool
	rows, bytes int64
}

// scannedBy returns the totals of a scanner, which may be nil.
func scannedBy(scanner *admission.Scanner) scanTotals {
	if scanner == nil {
		return scanTotals{}
	}
	return scanTotals{true, scanner.Rows, scanner.Bytes}
}

// sampling returns that of a caller whose keys are already translated.
func (s *kvServer) sampling(ctx context.Context, c *guard.Caller) sampling {
	return sampling{sampler: s.Inspector.Sampler, ctx: ctx, user: c.User}
}

// untranslated returns s for the keys that a caller sends and receives.
func (s sampling) untranslated(c *guard.Caller) sampling {
	s.prefix = c.Space.Tenant().GetPrefix()
	return s
}

// offer takes an operation on a key, or on the interval from there to end.
func (s *sampling) offer(kind inspect.Kind, key, end []byte, cost inspect.Cost) {
	cost.IsRange = cost.IsRange || len(end) > 0
	if s.inTxn {
		cost.Batched = s.offered[kind]
		s.offered[kind] = true
	}
	if ticket, ok := s.sampler.DrawCost(kind, cost); ok {
		s.record(ticket, key, cost.IsRange)
	}
}

func (s *sampling) record(ticket inspect.Ticket, key []byte, isRange bool) {
	if len(s.prefix) > 0 {
		key = slices.Concat(s.prefix, key[:min(len(key), inspect.MaxKeyBytes)])
	}
	s.sampler.Record(ticket, inspect.Operation{Key: key, IsRange: isRange, Address: origin.Address(s.ctx), User: s.user})
}

// request takes a request with its result, which is nil if it failed.
func (s sampling) request(req *mvcc.Request, res *mvcc.Result) {
	if res == nil {
		res = &mvcc.Result{}
	}
	switch {
	case req.Range != nil:
		s.read(req.Range, res.Range, false)
	case req.Put != nil:
		s.put(req.Put)
	case req.DeleteRange != nil:
		s.delete(req.DeleteRange, res.DeleteRange)
	case req.Txn != nil:
		s.inTxn = true
		s.txn(req.Txn, res.Txn)
		s.restOfScan(req)
	}
}

// read takes a get, or a chunk of one, and charges it all that was scanned. continued says that
// an earlier chunk has been counted.
func (s sampling) read(r *pb.RangeRequest, resp *pb.RangeResponse, continued bool) {
	rows := rowsOfGet(r, resp)
	if s.scanned.known {
		rows = s.scanned.rows
	}
	s.readRows(r, resp, rows, continued)
}

// readRows takes a get that has visited up to so many rows.
func (s *sampling) readRows(r *pb.RangeRequest, resp *pb.RangeResponse, rows int64, continued bool) {
	cost := inspect.Cost{Bytes: spill.Bytes(resp), Scanned: rows, Continued: continued}
	for _, kv := range resp.GetKvs() {
		cost.Bytes += len(kv.Key) + len(kv.Value)
	}
	if left := &s.scanned; left.known {
		cost.Scanned, cost.ScannedBytes = left.rows, left.bytes
		if rows < left.rows { // They count as rows of the mean size.
			cost.Scanned, cost.ScannedBytes = rows, left.bytes/left.rows*rows
		}
		left.rows -= cost.Scanned
		left.bytes -= cost.ScannedBytes
	}
	s.offer(inspect.Read, r.GetKey(), r.GetRangeEnd(), cost)
}

func (s *sampling) put(r *pb.PutRequest) {
	s.offer(inspect.Write, r.GetKey(), nil, inspect.Cost{Bytes: len(r.GetKey()) + len(r.GetValue())})
}

func (s *sampling) delete(r *pb.DeleteRangeRequest, resp *pb.DeleteRangeResponse) {
	s.offer(inspect.Write, r.GetKey(), r.GetRangeEnd(), inspect.Cost{Bytes: len(r.GetKey()), Scanned: resp.GetDeleted()})
}

// txn takes the operations of the branch that ran. Without any, the compares count as reads.
func (s *sampling) txn(r *pb.TxnRequest, resp *pb.TxnResponse) {
	ops := branchOf(r, resp)
	if len(ops) == 0 {
		for _, c := range r.GetCompare() {
			s.offer(inspect.Read, c.GetKey(), c.GetRangeEnd(), inspect.Cost{})
		}
	}
	for i, op := range ops {
		var result *pb.ResponseOp
		if i < len(resp.GetResponses()) {
			result = resp.Responses[i]
		}
		switch op := op.GetRequest().(type) {
		case *pb.RequestOp_RequestRange:
			get := result.GetResponseRange()
			s.readRows(op.RequestRange, get, rowsOfGet(op.RequestRange, get), false)
		case *pb.RequestOp_RequestPut:
			s.put(op.RequestPut)
		case *pb.RequestOp_RequestDeleteRange:
			s.delete(op.RequestDeleteRange, result.GetResponseDeleteRange())
		case *pb.RequestOp_RequestTxn:
			s.txn(op.RequestTxn, result.GetResponseTxn())
		}
	}
}

// restOfScan charges a transaction's first interval for the rows that no response accounts for:
// those of its compares, or all if it failed.
func (s *sampling) restOfScan(req *mvcc.Request) {
	if s.scanned.rows == 0 {
		return
	}
	for _, a := range req.Spans() {
		if !a.Write && !mvcc.IsOneKey(a.Start, a.End) {
			s.offer(inspect.Read, a.Start, a.End, inspect.Cost{IsRange: true, Scanned: s.scanned.rows, ScannedBytes: s.scanned.bytes, Continued: true})
			return
		}
	}
}

// countPatience bounds how long the response of a write waits for a count that only statistics need.
const countPatience = 100 * time.Millisecond

// heldCompares charges a write for the intervals that it has compared, which no scanner sees. A compare that
// holds has read all of its keys, so they are counted afterwards. Both arguments may be nil.
func (s *sampling) heldCompares(keyspace *router.Router, r *pb.TxnRequest, resp *pb.TxnResponse) {
	for _, c := range r.GetCompare() {
		if resp.GetSucceeded() && len(c.GetRangeEnd()) > 0 && !holdsOnlyWithoutKeys(c) {
			s.offer(inspect.Read, c.Key, c.RangeEnd, inspect.Cost{Scanned: s.countKeys(keyspace, c), Continued: true})
		}
	}
	for i, answer := range resp.GetResponses() {
		if nested := answer.GetResponseTxn(); nested != nil {
			s.heldCompares(keyspace, branchOf(r, resp)[i].GetRequestTxn(), nested)
		}
	}
}

// holdsOnlyWithoutKeys recognizes the usual test for an empty interval.
func holdsOnlyWithoutKeys(c *pb.Compare) bool {
	return c.Result == pb.Compare_EQUAL && c.Target != pb.Compare_VALUE && c.Target != pb.Compare_LEASE &&
		c.GetVersion()|c.GetCreateRevision()|c.GetModRevision() == 0
}

// countKeys returns the keys in a compare's interval, or 0 if that fails.
func (s *sampling) countKeys(keyspace *router.Router, c *pb.Compare) int64 {
	ctx, cancel := context.WithTimeout(s.ctx, countPatience)
	defer cancel()
	count := &pb.RangeRequest{Key: c.Key, RangeEnd: c.RangeEnd, CountOnly: true, Serializable: true}
	res, err := keyspace.Do(ctx, &mvcc.Request{Range: count, Permit: placementpb.Unchecked})
	if err != nil {
		return 0
	}
	return res.Range.GetCount()
}

// sampleCall offers a call of the Lease service. It identifies the caller only if the call is sampled.
func (s *leaseService) sampleCall(ctx context.Context, cost inspect.Cost) {
	if ticket, ok := s.Inspector.Sampler.DrawCost(inspect.Lease, cost); ok {
		sampled := sampling{sampler: s.Inspector.Sampler, ctx: ctx, user: s.Guard.AuditCaller(ctx).User}
		sampled.record(ticket, nil, false)
	}
}
