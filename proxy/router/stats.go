package router

import "sync"

// Stats are counters of a router since New.
type Stats struct {
	// Transactions over several ranges that were begun, each try counted;
	// TransactionRetries are the tries that ended with another one.
	Transactions, TransactionRetries uint64
	// ReadRetries and WriteRetries are tries of reads and of writes in one range
	// that ended with another one: a split, no leader, S between two terms.
	ReadRetries, WriteRetries uint64
	// SlowReads are waits of a read for a range that took so long that the range
	// was nudged; FailedQueries were given no answer by S.
	SlowReads, FailedQueries uint64
	// Rereads are writes without effect that were answered as reads (R4).
	Rereads uint64
	// RoomWaits are tries of requests that gave up what they had read, for other
	// responses had the memory, and waited for their turn.
	RoomWaits uint64
	// OutageWaits are tries of requests that needed an unavailable range.
	OutageWaits uint64
	// Deposits were sent, one for each range with large effects in an attempt of a transaction.
	// RejectedDeposits are those of attempts that were given up because of overload.
	Deposits, RejectedDeposits uint64
	// DepositFallbacks are large effects that went to the sequencer instead. Their deposit failed, had no answer
	// in time, or was given up because a range of the transaction is unavailable. For the other reasons none was sent.
	DepositFallbacks struct{ Failed, Timeout, Unavailable, TooLarge, Delete uint64 }
}

// counters are the Stats of a router. A get or a put that succeeds at once counts nothing.
type counters struct {
	mu sync.Mutex
	Stats
}

// add adds to one of the counters.
func (c *counters) add(counter *uint64, n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	*counter += uint64(n)
}

// Stats returns the router's counters.
func (r *Router) Stats() Stats {
	r.counters.mu.Lock()
	defer r.counters.mu.Unlock()
	return r.counters.Stats
}
