package capacity

// This file divides a process's memory limit between its caches, queues and Go's heap.

// MinMemoryLimit is the lowest limit that can be divided. A lower one counts as this.
const MinMemoryLimit = 256 * mib

// MemoryBudget has the limits of a process's parts, in bytes.
type MemoryBudget struct {
	// Total is the limit of resident memory.
	Total int64
	// Heap is the target of Go's collector. All parts below are on Go's heap.
	Heap int64
	// Versions is the cache of latest versions.
	Versions int64
	// Requests are those that wait for admission or run, and also the writes that ranges still hold.
	Requests int64
	// Responses are the large ones.
	Responses int64
	// WatchBuffer is the recent events that watchers take from. WatchQueues is those that wait to be
	// sent, and WatchStream the part of one stream.
	WatchBuffer, WatchQueues, WatchStream int64
	// Feeds is the events that wait to be sent to other nodes.
	Feeds int64
	// RaftLog is the entries that are cached for followers. PeerQueue is the messages that wait for
	// one peer, and RangeQueue the writes that one range's leader holds.
	RaftLog, PeerQueue, RangeQueue int64
	// Counts is the index of key counts. Only a very large store fills it, and it then comes out of the
	// collector's headroom.
	Counts int64
}

const (
	// programBytes is the resident part of the executable, and the stacks of system threads.
	programBytes = 48 * mib
	// minResponses is a few responses to requests of the largest usual size.
	minResponses = 16 * mib
	maxResponses = 2 << 30
)

// DivideMemory returns the budget of a process. engine is the size of a storage engine's cache outside
// Go's heap, or 0.
func DivideMemory(limit, engine int64) MemoryBudget {
	limit = max(limit, MinMemoryLimit)
	part := func(divisor, most int64) int64 { return min(limit/divisor, most) }
	b := MemoryBudget{
		Total:      limit,
		Versions:   part(16, 64*mib),
		Requests:   part(16, 512*mib),
		RaftLog:    part(32, 64*mib),
		PeerQueue:  part(32, 64*mib),
		RangeQueue: part(16, 64*mib),
	}
	b.Counts = limit / 16
	b.Feeds = min((limit-192*mib)/32, 256*mib) // The lowest limit has little room left.
	// Memtables that wait for a flush and the allocator's fragments come on top of the engine's cache.
	// The collector's target is soft, so a margin remains.
	b.Heap = max(limit-programBytes-engine/2*3-limit/16, limit/4)
	b.WatchBuffer, b.WatchQueues = min(b.Heap/24, 512*mib), min(b.Heap/12, 256*mib)
	// A watcher catches up by half of this in each round trip, which must be more than its feeds bring.
	b.WatchStream = min(b.WatchQueues/2, 16*mib)
	// Responses get what is left when the collector has its headroom. They are counted without the
	// eighth that is reserved for modest ones.
	others := b.Versions + b.Requests + b.WatchBuffer + b.WatchQueues + b.Feeds + b.RaftLog + b.PeerQueue
	b.Responses = min(max((b.Heap/4*3-others)/9*8, minResponses), maxResponses)
	return b
}
