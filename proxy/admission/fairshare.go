package admission

import "sync"

// The code in fairshare*.go divides what a server's clients have in common, so that none of them can hold all
// of it. The thresholds are dynamic: the more a client holds, the more must stay free after its next
// request. So several greedy clients still leave a part. Nothing here waits or reads a clock.

// Holder is a caller, as admission identifies it. The zero value is the server itself, whose share
// has no bound.
type Holder struct {
	// Principal is the tenant, user, certificate name or host.
	Principal string
	// Connection is 0 for a call from within the process.
	Connection uint64
	// Tenant says that the principal is one, and AmongTenants that the cluster has any.
	Tenant, AmongTenants bool
	// Events is set for a Watch stream.
	Events bool
	// Host is set for the program that embeds the server. Its waiting requests use its own memory.
	Host bool
}

// Ledger has the amounts that some holders have. Its zero value is empty. It is not safe for
// concurrent use.
type Ledger[K comparable] struct {
	held  map[K]int64
	total int64
}

// Add counts an amount, which is negative if it is given back.
func (l *Ledger[K]) Add(holder K, amount int64) {
	l.total += amount
	if sum := l.held[holder] + amount; sum == 0 {
		delete(l.held, holder)
	} else if l.held == nil {
		l.held = map[K]int64{holder: sum}
	} else {
		l.held[holder] = sum
	}
}

// Of returns what one holder has.
func (l *Ledger[K]) Of(holder K) int64 { return l.held[holder] }

// Total returns what all have.
func (l *Ledger[K]) Total() int64 { return l.total }

// Slots are places that nobody waits for. A principal gets one while it has fewer than are free, so
// at most half of them. Slots is safe for concurrent use.
type Slots struct {
	size int64
	mu   sync.Mutex
	held Ledger[string]
}

// NewSlots returns so many free slots.
func NewSlots(size int) *Slots { return &Slots{size: int64(size)} }

// Take reports whether the principal has got a slot.
func (s *Slots) Take(principal string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.held.Of(principal) >= s.size-s.held.Total() {
		return false
	}
	s.held.Add(principal, 1)
	return true
}

// Give returns a slot.
func (s *Slots) Give(principal string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.held.Add(principal, -1)
}

// Taken returns the number of slots in use.
func (s *Slots) Taken() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return int(s.held.Total())
}
