package quota

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/hawser-kv/hawser/internal/usage"
)

// Share divides a quota. One share is the most that a server admits without a new measurement, and
// also the reserve above the quota for updates of existing keys.
const Share = 16

// account is one server's view of one quota. It is a state machine behind a lock.
type account struct {
	prefix []byte
	ranges usage.RangeRecords

	mu sync.Mutex
	// quota is zero once it is removed.
	quota usage.Amount
	// admitted sums the charges of all admitted requests, and ended of those that have finished.
	admitted, ended usage.Amount
	// used is at least what the prefix held after basis began. basis.number is 0 without any.
	used  usage.Amount
	basis measurement
	// begun counts the measurements.
	begun uint64
	// exact is the result of the measurement numbered exactNumber, the newest exact one.
	exact       usage.Amount
	exactNumber uint64
	// waiting are in order of arrival. blocked says that a measurement has left some waiting.
	waiting []*waiter
	blocked bool
	// refreshing is set while a task measures for this account, and low while it has a reason to.
	refreshing, low bool
	rejected        atomic.Uint64
}

// measurement is the state of an account when a measurement began.
type measurement struct {
	number uint64
	ended  usage.Amount
	exact  bool
}

// waiter is a request that needs a newer measurement.
type waiter struct {
	demand
	// after is the number of measurements that began before it arrived.
	after uint64
	// decide is called once, under the account's lock, with nil if the request is admitted.
	decide func(error)
}

// unmeasured is what this server has admitted that used may lack.
func (a *account) unmeasured() usage.Amount { return a.admitted.Minus(a.basis.ended) }

// demand is a charge, and what the key that it replaces was found to hold.
type demand struct{ charge, replaces usage.Amount }

// ceiling is how far a request may fill the prefix, with its whole charge counted. What it does not
// add to has no bound.
func (a *account) ceiling(d demand) usage.Amount {
	bound := func(quota, charge, replaces int64) int64 {
		if quota == 0 || charge <= replaces {
			return 0
		}
		return quota + replaces
	}
	bytes := a.quota.Bytes
	if d.charge.Keys == 0 {
		bytes += bytes / Share
	}
	return usage.Amount{Bytes: bound(bytes, d.charge.Bytes, d.replaces.Bytes), Keys: bound(a.quota.Keys, d.charge.Keys, d.replaces.Keys)}
}

// within compares an amount with bounds, of which 0 is none.
func within(n, bounds usage.Amount) bool {
	return (bounds.Bytes == 0 || n.Bytes <= bounds.Bytes) && (bounds.Keys == 0 || n.Keys <= bounds.Keys)
}

// covers reports whether the last measurement allows for so much that it has not seen.
func (a *account) covers(unmeasured, ceiling usage.Amount) bool {
	return within(usage.Amount{Bytes: unmeasured.Bytes * Share, Keys: unmeasured.Keys * Share}, a.quota) && within(a.used.Plus(unmeasured), ceiling)
}

// take admits a request if the last measurement allows it. One that is larger than a share must be
// the only unmeasured one.
func (a *account) take(d demand) bool {
	c, before, ceiling := d.charge, a.unmeasured(), a.ceiling(d)
	after := before.Plus(c)
	alone := before == usage.Amount{} && within(a.used.Plus(c), ceiling)
	if a.quota != (usage.Amount{}) && (a.basis.number == 0 || !alone && !a.covers(after, ceiling)) {
		return false
	}
	a.admitted = a.admitted.Plus(c)
	a.low = a.low || !a.covers(after.Plus(after), ceiling)
	return true
}

func (a *account) wantsRefresh() bool {
	return a.quota != usage.Amount{} && (a.low || len(a.waiting) > 0)
}

// begin starts a measurement. It is exact if an overestimate could hold requests back.
func (a *account) begin(exact bool) measurement {
	a.mu.Lock()
	defer a.mu.Unlock()
	share := usage.Amount{Bytes: a.quota.Bytes / Share, Keys: a.quota.Keys / Share}
	a.begun, a.low = a.begun+1, false
	exact = exact || !within(a.used.Plus(a.unmeasured()).Plus(share), a.quota) || slices.ContainsFunc(a.waiting, a.exceeds)
	return measurement{number: a.begun, ended: a.ended, exact: exact}
}

// measured takes the result of a measurement, and decides the requests that waited for it.
func (a *account) measured(m measurement, used usage.Use) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if m.exact && !used.Estimated && m.number > a.exactNumber {
		a.exact, a.exactNumber = used.Amount, m.number
	}
	if m.number > a.basis.number {
		a.used, a.basis = used.Amount, m
		a.settle()
	}
}

// exceeds reports whether the last measurement alone leaves too little for a request.
func (a *account) exceeds(w *waiter) bool { return !within(a.used.Plus(w.charge), a.ceiling(w.demand)) }

// settle admits the waiting requests in order. It rejects one only on an exact measurement that
// began after it arrived, so every delete that its client has seen is counted.
func (a *account) settle() {
	a.blocked = false
	a.waiting = slices.DeleteFunc(a.waiting, func(w *waiter) bool {
		switch full := a.exceeds(w); {
		case full && a.basis.exact && a.basis.number > w.after:
			w.decide(ErrPrefixFull)
		case !a.blocked && a.take(w.demand):
			w.decide(nil)
		default:
			// One that is about to be rejected holds nobody up.
			a.blocked = a.blocked || !full || !a.basis.exact
			return false
		}
		return true
	})
}

// end says that an admitted request has finished, so that later measurements include it.
func (a *account) end(c usage.Amount) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.ended = a.ended.Plus(c)
}

func (a *account) setQuota(quota usage.Amount) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if quota != a.quota {
		a.quota = quota
		a.settle()
	}
}
