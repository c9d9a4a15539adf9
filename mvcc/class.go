package mvcc

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/proto/wire"
)

// Class is all that the limits on load know about a request. The server that receives the request classifies it, and
// admission, the router and the range's leader read the result.
type Class struct {
	// Client is zero unless this server has admitted the request.
	Client   Client
	Priority Priority
	// Cost is the work, in bytes: a fixed amount of work counts like the data that takes as long to write.
	Cost int64
	// Bytes is the size of the request.
	Bytes int64
}

// Client says whose request it is. Principals share a server equally, and so do the connections of
// one principal.
type Client struct {
	// Principal is the user or certificate name, or else the host.
	Principal  string
	Connection uint64
}

// Priority says what a rejection would break. etcd's lock recipes do not retry, and a key that they leave blocks all waiters.
type Priority uint8

const (
	// Normal requests may be rejected.
	Normal Priority = iota
	// Patient requests join the waiters of a lock, so their clients expect to wait.
	Patient
	// Urgent requests could leave a lock's key behind if they were rejected. Every limit keeps a reserve for them.
	Urgent
)

const (
	// RequestCost is the least cost of a request.
	RequestCost = 4 << 10
	// IntervalCost is the cost of an interval of keys, whose size is not known beforehand.
	IntervalCost = 32 << 10

	operationCost = 1 << 10
	// smallLimit is the highest limit with which a range in a transaction counts as one operation.
	smallLimit = 8
	// maxReleaseKeyBytes keeps urgent writes small.
	maxReleaseKeyBytes = 1 << 10
)

// Classify gives the request its class. Copies of the request keep it.
func (r *Request) Classify(client Client) {
	r.class = r.classOfContent()
	r.class.Client = client
}

// Class returns the request's class. A request that was never classified has no client.
func (r *Request) Class() Class {
	if r.class.Cost == 0 {
		return r.classOfContent()
	}
	return r.class
}

func (r *Request) classOfContent() Class {
	c := Class{Cost: RequestCost}
	switch {
	case r.Put != nil:
		c.Bytes = int64(len(r.Put.Key) + len(r.Put.Value))
	case r.DeleteRange != nil:
		c.Bytes = int64(len(r.DeleteRange.Key) + len(r.DeleteRange.RangeEnd))
		c.Cost += intervalCost(r.DeleteRange.RangeEnd)
	case r.Range != nil:
		c.Bytes = int64(len(r.Range.Key) + len(r.Range.RangeEnd))
		c.Cost += intervalCost(r.Range.RangeEnd)
	case r.Txn != nil:
		c.Bytes = int64(wire.Size(r.Txn))
		c.Cost += txnCost(r.Txn)
	}
	if !r.IsReadOnly() {
		c.Cost += c.Bytes
	}
	switch {
	case r.MayReleaseLock() || findsPredecessor(r.Range):
		c.Priority = Urgent
	case c.Cost < IntervalCost && findsHolder(r.Txn):
		// It reads all waiters. Few may be in flight, or they would time out in the range's queue and leave their keys behind.
		c.Priority = Patient
		c.Cost = IntervalCost
	}
	return c
}

// MayReleaseLock reports whether the request deletes one key and does nothing else, perhaps after a
// compare of one key. Clients release locks and resign from elections in this way, and do not retry.
func (r *Request) MayReleaseLock() bool {
	if r.Txn == nil {
		return deletesOneKey(r.DeleteRange)
	}
	if len(r.Txn.Compare) > 1 || len(r.Txn.Success) != 1 || len(r.Txn.Failure) > 0 {
		return false
	}
	for _, c := range r.Txn.Compare {
		if len(c.GetRangeEnd()) > 0 || len(c.GetKey())+len(c.GetValue()) > 2*maxReleaseKeyBytes {
			return false
		}
	}
	return deletesOneKey(r.Txn.Success[0].GetRequestDeleteRange())
}

func deletesOneKey(d *pb.DeleteRangeRequest) bool {
	return d != nil && len(d.RangeEnd) == 0 && len(d.Key) <= maxReleaseKeyBytes
}

// findsHolder reports whether a transaction is that with which etcd's Mutex puts its key and gets the oldest one.
func findsHolder(t *pb.TxnRequest) bool {
	ops := t.GetSuccess()
	if len(ops) != 2 || ops[0].GetRequestPut() == nil {
		return false
	}
	get := ops[1].GetRequestRange()
	return get.GetLimit() == 1 && get.SortTarget == pb.RangeRequest_CREATE
}

// findsPredecessor reports whether a get is that with which a waiter of a lock or an election finds
// the key before its own. If it fails, etcd's Campaign returns without deleting the waiter's key.
func findsPredecessor(r *pb.RangeRequest) bool {
	return r.GetLimit() == 1 && r.MaxCreateRevision > 0 && r.SortTarget == pb.RangeRequest_CREATE
}

func intervalCost(rangeEnd []byte) int64 {
	if len(rangeEnd) > 0 {
		return IntervalCost
	}
	return 0
}

// txnCost counts the compares and the more expensive branch.
func txnCost(t *pb.TxnRequest) int64 {
	var most int64
	for _, ops := range [2][]*pb.RequestOp{t.GetSuccess(), t.GetFailure()} {
		var cost int64
		for _, op := range ops {
			cost += operationCost + intervalCost(op.GetRequestDeleteRange().GetRangeEnd())
			if r := op.GetRequestRange(); r.GetLimit() <= 0 || r.GetLimit() > smallLimit {
				cost += intervalCost(r.GetRangeEnd())
			}
			if nested := op.GetRequestTxn(); nested != nil {
				cost += txnCost(nested)
			}
		}
		most = max(most, cost)
	}
	for _, c := range t.GetCompare() {
		most += operationCost + intervalCost(c.GetRangeEnd())
	}
	return most
}
