package sequencer

import (
	"cmp"
	"container/heap"
	"slices"

	"github.com/hawser-kv/hawser/internal/minheap"
	"github.com/hawser-kv/hawser/placement/meta"
)

// The code in lease_*.go is what the sequencer (S) knows of client leases (revisions.md R8): how
// long each lives, which have expired, in which ranges each is used. It is a pure data
// structure: time is ticks, and nothing is decided for others.
//
// It holds nothing for each key of a lease. A renewal costs one write in memory, and a
// tick costs the leases whose turn it is.

// MaxLeaseTTL is the largest TTL of a lease, in seconds (etcd/L2).
const MaxLeaseTTL = 9_000_000_000

// maxNotes bounds the notes of one tick.
const maxNotes = 100

// LeaseConfig are the limits of a LeaseTable; zero fields get their defaults.
type LeaseConfig struct {
	// TickMillis is the time between two ticks. Default 100.
	TickMillis int64
	// LateTicks are how many ticks may come at once, late, after a renewal: the clock is
	// that far behind then, and the lease must not end early for it. Default 5, -1 for
	// none.
	LateTicks int64
	// MinTTL is the smallest TTL, in seconds; smaller ones are raised to it (etcd/L2).
	// Default 2.
	MinTTL int64
	// ExtensionMillis is what a new S adds to the life of each lease: its clients could not
	// renew it while there was none (etcd/L9). Default 1000.
	ExtensionMillis int64
	// MaxTogether bounds the expired leases that are revoked together. Default 128.
	MaxTogether int
	// MaxExpiring bounds the leases that are being revoked at a time, in full batches. While nobody
	// else writes, the next batch begins when one has ended, so the pace is that of the machine.
	// Default 2.
	MaxExpiring int
	// TurnMillis is how long a batch counts against MaxExpiring. One that takes longer may be
	// waiting for an unavailable range. Default 200.
	TurnMillis int64
	// MinPerTick is how many of them may begin in a tick while others write: or twice as
	// many as these writes, if that is more. So others keep about half of the machine
	// (etcd/L10). Default 250.
	MinPerTick int
	// RetryMillis is after how long the revoke of an expired lease is asked for again
	// (etcd/L10). Default 3000.
	RetryMillis int64
	// NoteMillis is how long a lease lives without a renewal before what is left of it is
	// noted (etcd/L9); of those that live for less nothing is. Default 300,000.
	NoteMillis int64
	// SpreadAbove is with how many leases a new S spreads those that would expire
	// together, and SpreadRate how many it lets expire in a second then (etcd/L9).
	// Defaults 1000 and 750.
	SpreadAbove, SpreadRate int
}

// EnsureDefaults fills zero fields.
func (c *LeaseConfig) EnsureDefaults() {
	c.TickMillis = cmp.Or(c.TickMillis, 100)
	c.LateTicks = cmp.Or(c.LateTicks, 5)
	c.MinTTL = cmp.Or(c.MinTTL, 2)
	c.ExtensionMillis = cmp.Or(c.ExtensionMillis, 1000)
	c.MaxTogether = cmp.Or(c.MaxTogether, 128)
	c.MaxExpiring = cmp.Or(c.MaxExpiring, 2)
	c.TurnMillis = cmp.Or(c.TurnMillis, 200)
	c.MinPerTick = cmp.Or(c.MinPerTick, 250)
	c.RetryMillis = cmp.Or(c.RetryMillis, 3000)
	c.NoteMillis = cmp.Or(c.NoteMillis, 300_000)
	c.SpreadAbove = cmp.Or(c.SpreadAbove, 1000)
	c.SpreadRate = cmp.Or(c.SpreadRate, 750)
}

// LeaseTable is all leases of a cluster as S judges them, on a clock of its own that begins
// at 0 and advances with Tick. It is not safe for concurrent use.
type LeaseTable struct {
	cfg    LeaseConfig
	spared func(id int64) bool
	now    int64 // milliseconds
	all    map[int64]*Lease
	// timers has each lease that has not expired, by when it is to be looked at.
	timers   minheap.Heap[*Lease]
	expiring expiring
	// notes wait to be written.
	notes []*Lease
	// slow has the leases whose revoke a range has wanted aborted.
	slow    map[int64]slowRevoke
	listing listing
}

// Lease is one lease. Its fields are the LeaseTable's to change, but for Pending.
type Lease struct {
	id int64
	// deadline is when it expires, timer when it is looked at, which is not later: both
	// on the LeaseTable's clock. A renewal moves the deadline alone.
	deadline, timer int64
	ttl             int64            // seconds
	pairs           []meta.LeasePair // the ranges in which it is used
	index           int32            // in the heap of timers, -1 if it is not there
	state           leaseState
	// noted: the meta state has what was left of it.
	noted bool
	// listed: it has been in a listing.
	listed bool
	// Pending: its grant is proposed and not committed.
	Pending bool
}

type leaseState uint8

const (
	alive leaseState = iota
	// expired: S has decided that it is over. It can only be revoked.
	expired
	// gone: it is not in the table any more.
	gone
)

// NewLeaseTable returns a table without leases. spared reports whether a lease gets its TTL again instead of expiring.
func NewLeaseTable(cfg LeaseConfig, spared func(id int64) bool) *LeaseTable {
	cfg.EnsureDefaults()
	return &LeaseTable{cfg: cfg, spared: spared, all: map[int64]*Lease{}, expiring: newExpiring(), slow: map[int64]slowRevoke{}}
}

// Expired says whether S has decided that the lease is over.
func (l *Lease) Expired() bool { return l.state == expired }

// Record adds a pair. After a merge, a range may have several.
func (l *Lease) Record(rangeID, epoch uint64) {
	l.pairs = append(l.pairs, meta.LeasePair{RangeID: rangeID, Epoch: epoch})
}

// Len is the number of leases.
func (t *LeaseTable) Len() int { return len(t.all) }

// Get returns a lease, nil if there is none.
func (t *LeaseTable) Get(id int64) *Lease { return t.all[id] }

// Grant adds a lease whose id is new. A TTL that is too small is raised.
func (t *LeaseTable) Grant(id, ttl int64) *Lease { return t.insert(id, max(ttl, t.cfg.MinTTL), nil) }

// Reserve makes room for leases to come.
func (t *LeaseTable) Reserve(leases int) { t.all = make(map[int64]*Lease, leases) }

// Restore adds a lease that an S before has granted: remaining, if not 0, is what was
// left of it when that was noted. Restored must follow, when all are added, in any
// order.
func (t *LeaseTable) Restore(id, ttl, remaining int64, pairs []meta.LeasePair) {
	l := &Lease{id: id, ttl: ttl, pairs: pairs, noted: remaining != 0}
	l.deadline = t.now + seconds(cmp.Or(remaining, ttl)) + t.cfg.ExtensionMillis + t.late()
	t.all[id] = l
	t.timers.Push(l)
}

// Restored ends what Restore began.
func (t *LeaseTable) Restored() {
	t.spread()
	t.setTimers()
}

func (t *LeaseTable) setTimers() {
	for _, l := range t.timers {
		l.timer = t.lookAt(l)
	}
	heap.Init(&t.timers)
}

// spread lets some leases expire later if many would together, because nobody could renew them (etcd/L9).
func (t *LeaseTable) spread() {
	if len(t.all) < t.cfg.SpreadAbove {
		return
	}
	window, inWindow := int64(0), 0
	for _, o := range t.byDeadline() {
		at := max(o.deadline, window)
		if at >= window+1000 {
			window, inWindow = at, 0
		}
		if inWindow == t.cfg.SpreadRate {
			window, inWindow = window+1000, 0
		}
		inWindow++
		o.lease.deadline = max(o.deadline, window)
	}
}

// insert adds a lease whose id is new, and whose TTL starts now.
func (t *LeaseTable) insert(id, ttl int64, pairs []meta.LeasePair) *Lease {
	if t.all[id] != nil {
		panic("lease: granted twice")
	}
	l := &Lease{id: id, ttl: ttl, pairs: pairs, deadline: t.now + seconds(ttl) + t.late(), index: -1}
	t.all[id] = l
	t.schedule(l)
	return l
}

// ordered is a lease in the order of expiry.
type ordered struct {
	deadline, id int64
	lease        *Lease
}

func (o ordered) compare(other ordered) int {
	if o.deadline != other.deadline {
		return cmp.Compare(o.deadline, other.deadline)
	}
	return cmp.Compare(o.id, other.id)
}

func (t *LeaseTable) byDeadline() []ordered {
	all := make([]ordered, 0, len(t.all))
	// In any order: sorted below.
	for id, l := range t.all {
		all = append(all, ordered{l.deadline, id, l})
	}
	slices.SortFunc(all, ordered.compare)
	return all
}

// Renew gives a lease that has not expired its whole life again. It reports whether a
// note of what was left of it must go.
func (t *LeaseTable) Renew(l *Lease) (forget bool) {
	if l.state != alive {
		panic("lease: renewed after its end")
	}
	forget, l.noted = l.noted, false
	l.deadline = t.now + seconds(l.ttl) + t.late()
	if l.timer > l.deadline { // it had been spread, or extended
		t.schedule(l)
	}
	return forget
}

// Remaining is what is left of a lease in whole seconds, as etcd counts them: just after
// the grant a second less than the TTL. Of an expired lease it is 0 or less.
func (t *LeaseTable) Remaining(l *Lease) int64 {
	left := l.deadline - t.late() - t.now - 1
	return left / 1000
}

func (t *LeaseTable) late() int64 { return max(t.cfg.LateTicks, 0) * t.cfg.TickMillis }

// Remove forgets a lease: its revoke is proposed.
func (t *LeaseTable) Remove(l *Lease) {
	delete(t.all, l.id)
	delete(t.slow, l.id)
	t.stopTimer(l)
	if l.state == expired {
		t.expiring.remove(l, t.now+t.cfg.RetryMillis)
	}
	l.state = gone
}

// LeaseNote is what is left of a lease, in seconds, 0 for all of it.
type LeaseNote struct{ ID, Remaining int64 }

// leasesDue is what a tick has brought.
type leasesDue struct {
	// Expired leases are to be revoked. They stay in the table until they are removed.
	Expired []*RevokeBatch
	// Notes are to be written.
	Notes []LeaseNote
}

// Tick passes one tick, in which others had so many writes, and returns what is due.
func (t *LeaseTable) Tick(writes int64) (due leasesDue) {
	if t.now += t.cfg.TickMillis; t.now > t.listing.until {
		t.listing.order = nil
	}
	for len(t.timers) > 0 && t.timers[0].timer <= t.now {
		switch l := t.timers[0]; {
		case l.deadline <= t.now && t.spared(l.id):
			l.deadline = t.now + seconds(l.ttl)
			t.schedule(l)
		case l.deadline <= t.now:
			t.stopTimer(l)
			l.state = expired
			t.expiring.add(l)
		case t.noteDue(l):
			l.noted = true
			t.notes = append(t.notes, l)
			t.setTimer(l, min(l.deadline, t.now+t.cfg.NoteMillis))
		default: // it was renewed
			t.schedule(l)
		}
	}
	t.expiring.tick(writes, int64(t.cfg.MinPerTick))
	due.Expired = append(t.expiring.again(t.now, &t.cfg), t.Next()...)
	n := min(len(t.notes), maxNotes)
	for _, l := range t.notes[:n] {
		if l.state == alive && l.noted && !l.Pending {
			// Rounded up: what is noted as 0 would be all of it.
			due.Notes = append(due.Notes, LeaseNote{l.id, min(max((l.deadline-t.late()-t.now+999)/1000, 1), l.ttl)})
		}
	}
	t.notes = slices.Delete(t.notes, 0, n)
	return due
}

// Next returns the expired leases whose turn has come: revokes have made room for them,
// or this is a new tick.
func (t *LeaseTable) Next() []*RevokeBatch { return t.expiring.next(t.now, &t.cfg) }

// Expiring is how many expired leases are not revoked yet.
func (t *LeaseTable) Expiring() int { return t.expiring.number }

// noteDue says whether it is time to note what is left of a lease.
func (t *LeaseTable) noteDue(l *Lease) bool {
	renewed := l.deadline - t.late() - seconds(l.ttl) // or later, if it was restored
	return t.now-renewed >= t.cfg.NoteMillis && l.deadline-t.now > 0 && seconds(l.ttl) > t.cfg.NoteMillis
}

// schedule sets when a lease is looked at: when it expires, or when it lives long, when
// what is left of it is to be noted.
func (t *LeaseTable) schedule(l *Lease) { t.setTimer(l, t.lookAt(l)) }

func (t *LeaseTable) lookAt(l *Lease) int64 {
	if ttl, after := seconds(l.ttl), t.cfg.NoteMillis; ttl > after {
		return min(l.deadline, max(l.deadline-t.late()-ttl, t.now)+after)
	}
	return l.deadline
}

func seconds(s int64) int64 { return s * 1000 }
