package sequencer

// The extra time of a revoke's second attempt, and the most that a later one gets.
const (
	firstPatienceMillis = 15_000
	maxPatienceMillis   = 240_000
)

// slowRevoke is the newest attempt to revoke a lease that was found too slow.
type slowRevoke struct {
	attempt ownerID
	// patience is its extra time, which ends at until; both in milliseconds.
	patience, until int64
}

// Now is the table's clock, in milliseconds.
func (t *LeaseTable) Now() int64 { return t.now }

// Spare reports whether an attempt to revoke a lease may continue although it is due to be
// aborted for being slow. The first such attempt may not. Each later one gets more extra time
// than the one before, so that a revoke of any size succeeds in the end.
func (t *LeaseTable) Spare(l *Lease, a ownerID) bool {
	slow, known := t.slow[l.id]
	if known && slow.attempt != a {
		slow.patience = min(max(4*slow.patience, firstPatienceMillis), maxPatienceMillis)
		slow.until = t.now + slow.patience
	}
	slow.attempt = a
	t.slow[l.id] = slow
	return t.now < slow.until
}
