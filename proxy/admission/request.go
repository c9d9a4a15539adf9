package admission

import (
	"math/bits"
	"time"

	"github.com/hawser-kv/hawser/mvcc"
)

// Origin says where a request to an embedded server comes from. The program that embeds the server,
// its host, expects bursts to wait as they do in etcd.
type Origin uint8

const (
	// Remote is a client on another machine, and every client of a server that is not embedded.
	Remote Origin = iota
	// Local may be the host or another program. Its requests wait without a time limit, within
	// localFactor times the usual memory.
	Local
	// InProcess is the host. Its requests are never rejected, because the memory is its own.
	InProcess
)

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

func (l Lane) String() string {
	return [laneCount]string{"read", "write", "bulk_write", "scan", "fetch"}[l]
}

const (
	requestCost = mvcc.RequestCost
	// bulkCost is the cost from which a write is bulk work.
	bulkCost = mvcc.IntervalCost
	// listCost is that of a read of one interval.
	listCost = requestCost + mvcc.IntervalCost
	// heavyBytes is the size from which a write is a heavy call.
	heavyBytes = 256 << 10
	// requestBytes is about the memory of a waiting call: its goroutine and its gRPC stream.
	requestBytes = 16 << 10
)

// Request describes work that asks for admission.
type Request struct {
	Client mvcc.Client
	// Patience is how long the caller will wait for its answer. 0: it has set no limit.
	Patience time.Duration
	// Spared marks a request whose rejection could leave a key that blocks a lock's waiters. It
	// passes its connection's backlog, waits without a time limit, and may use reserved memory.
	Spared bool
	Origin Origin
	// Tenant says that the principal is one. Heavy marks a call that cannot be done in slices, and that
	// delays every client while it runs.
	Tenant, Heavy bool

	lane Lane
	// cost is its share of a window, and bytes the memory that it holds.
	cost, bytes int64
	// large divides the requests of one connection within a lane into two tiers, which share like connections.
	large bool
	// class names the requests that take equally long on an idle cluster.
	class class
	// patient: it waits without a time limit, as does work that has had a turn. resumed: that turn
	// was in the same tier, so it goes first there.
	patient, resumed bool
	// written is the size of a write of keys, and 0 for other requests.
	written int64
	// body is the size of a body up to the end of this part, and 0 for other requests.
	body int64
}

// Lane returns the lane in which the request waits.
func (r *Request) Lane() Lane { return r.lane }

// MayScan reports whether the request is a read of more than one key, which needs a Scanner.
func (r *Request) MayScan() bool { return r.lane == Read && r.cost > requestCost }

// isList reports whether the request is a read of one interval.
func (r *Request) isList() bool { return r.lane == Read && r.cost == listCost }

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

// ForKeys describes a request of the KV service, from its class.
func ForKeys(req *mvcc.Request) Request {
	class := req.Class()
	r := Request{Client: class.Client, lane: Write, cost: class.Cost, bytes: requestBytes + class.Bytes}
	r.Spared = class.Priority == mvcc.Urgent
	r.patient = class.Priority == mvcc.Patient
	if req.IsReadOnly() {
		r.lane = Read
	} else {
		r.written = class.Bytes
		r.Heavy = class.Bytes >= heavyBytes
		if r.cost >= bulkCost && !r.patient {
			r.lane = BulkWrite
		}
	}
	r.large = r.cost >= bulkCost
	r.class = classOf(kindOf(req), r.cost)
	return r
}

func kindOf(req *mvcc.Request) kind {
	switch {
	case req.Put != nil:
		return putKind
	case req.DeleteRange != nil:
		return deleteKind
	case req.IsSerializable():
		return localGetKind
	case req.Range != nil:
		return getKind
	}
	return txnKind
}

// ForLease describes a call that reads or writes a lease. A keep-alive needs no admission.
func ForLease(client mvcc.Client, lane Lane) Request {
	return Request{Client: client, lane: lane, cost: requestCost, bytes: requestBytes, class: classOf(leaseKind, requestCost)}
}

// ForBurst describes a tenant's burst of watch events. It is never rejected, because watches have their own memory.
func ForBurst(client mvcc.Client) Request {
	return Request{Client: client, Tenant: true, Heavy: true, lane: Read, cost: requestCost, patient: true}
}

// ForBody describes, for Reserve, a part of a request that has arrived and is not decoded yet. It follows
// parts of so many earlier bytes.
func ForBody(client mvcc.Client, earlier, bytes int64) Request {
	r := Request{Client: client, lane: Write, cost: bytes, bytes: bytes, body: earlier + bytes}
	if bytes >= bulkCost {
		r.lane = BulkWrite
	}
	return r
}
