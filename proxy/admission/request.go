package admission

import (
	"math/bits"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/internal/codec/kvcodec"
	"github.com/hawser-kv/hawser/mvcc"
)

// Client says whose request it is. Principals share a lane equally, and so do the connections of
// one principal.
type Client struct {
	// Principal is the user or certificate name, or else the host.
	Principal  string
	Connection uint64
}

// Lane is a kind of work with its own window and queue. No request waits behind one of another lane.
type Lane uint8

const (
	// Read is any request that changes nothing.
	Read Lane = iota
	// Write is a small write.
	Write
	// BulkWrite is a large write, or one that may affect many keys.
	BulkWrite
	// Scan is a slice of a read that has turned out to be large.
	Scan
	// Fetch is a chunk of such a read from another node.
	Fetch

	laneCount
)

// Lanes lists the lanes.
var Lanes = [laneCount]Lane{Read, Write, BulkWrite, Scan, Fetch}

func (l Lane) String() string {
	return [laneCount]string{"read", "write", "bulk_write", "scan", "fetch"}[l]
}

// Costs are in bytes: a fixed amount of work counts like the data that takes as long to write.
const (
	requestCost   = 4 << 10
	operationCost = 1 << 10
	// bulkCost is the cost from which a write is bulk work. An interval, whose size is not known
	// beforehand, costs that much.
	bulkCost = 32 << 10
	// smallLimit is the highest limit with which a range in a transaction counts as one operation.
	smallLimit = 8
	// requestBytes is about the memory of a waiting call: its goroutine and its gRPC stream.
	requestBytes = 16 << 10
)

// Request describes work that asks for admission.
type Request struct {
	Client Client
	// Patience is how long the caller will wait for its answer. 0: it has set no limit.
	Patience time.Duration
	// Spared marks a request whose rejection could leave a key that blocks a lock's waiters. It
	// passes its connection's backlog, waits without a time limit, and may use reserved memory.
	Spared bool
	Origin Origin

	lane Lane
	// cost is its share of a window, and bytes the memory that it holds.
	cost, bytes int64
	// tier separates the requests of one connection within a lane. Tiers share like connections.
	tier tier
	// class names the requests that take equally long on an idle cluster.
	class class
	// begun: it continues work that has had a turn, so it is never rejected. resumed: that turn
	// was in the same tier, so it goes first there.
	begun, resumed bool
	// joinsLock: it makes its client a waiter of a lock, which expects to wait.
	joinsLock bool
}

// Lane returns the lane in which the request waits.
func (r *Request) Lane() Lane { return r.lane }

// MayScan reports whether the request is a read of more than one key, which needs a Scanner.
func (r *Request) MayScan() bool { return r.lane == Read && r.cost > requestCost }

// mayExpire reports whether the request is rejected if it would wait too long.
func (r *Request) mayExpire() bool {
	return !r.begun && !r.Spared && !r.joinsLock && r.Origin == Remote
}

type tier uint8

const (
	smallTier tier = iota
	largeTier
)

type kind uint8

const (
	putKind kind = iota
	deleteKind
	txnKind
	getKind
	localGetKind
	leaseKind

	kindCount
)

// class is a kind and the magnitude of a cost.
type class uint8

const (
	magnitudes = 12
	classCount = int(kindCount) * magnitudes
)

func classOf(k kind, cost int64) class {
	return class(int(k)*magnitudes + min(bits.Len64(uint64(cost/(2*requestCost))), magnitudes-1))
}

// ForKeys describes a request of the KV service.
func ForKeys(client Client, req *mvcc.Request) Request {
	var size, extra int64
	k := txnKind
	switch {
	case req.Put != nil:
		k, size = putKind, int64(len(req.Put.Key)+len(req.Put.Value))
	case req.DeleteRange != nil:
		d := req.DeleteRange
		k, size, extra = deleteKind, int64(len(d.Key)+len(d.RangeEnd)), intervalCost(d.RangeEnd)
	case req.Range != nil:
		k, size = getKind, int64(len(req.Range.Key)+len(req.Range.RangeEnd))
		extra = intervalCost(req.Range.RangeEnd)
	default:
		size, extra = int64(kvcodec.Size(req.Txn)), txnCost(req.Txn)
	}
	r := Request{Client: client, lane: Write, cost: requestCost + size + extra, bytes: requestBytes + size}
	r.Spared = req.MayReleaseLock() || findsPredecessor(req.Range)
	switch {
	case req.IsReadOnly():
		r.lane, r.cost = Read, requestCost+extra
		if req.IsSerializable() {
			k = localGetKind
		}
		if r.cost >= bulkCost {
			r.tier = largeTier
		}
	case r.cost >= bulkCost:
		r.lane = BulkWrite
	case findsHolder(req.Txn):
		// These read all waiters, one after the other. Few may be in flight, or they would time out
		// in the range's queue, and leave their keys behind.
		r.joinsLock = true
		r.cost = bulkCost
		r.tier = largeTier
	}
	r.class = classOf(k, r.cost)
	return r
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

// ForLease describes a call that reads or writes a lease. A keep-alive needs no admission.
func ForLease(client Client, lane Lane) Request {
	return Request{Client: client, lane: lane, cost: requestCost, bytes: requestBytes, class: classOf(leaseKind, requestCost)}
}

func intervalCost(rangeEnd []byte) int64 {
	if len(rangeEnd) > 0 {
		return bulkCost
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
