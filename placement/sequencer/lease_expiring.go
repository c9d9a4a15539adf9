package sequencer

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"

	"github.com/hawser-kv/hawser/placement/meta"
)

// expiring schedules the revokes of expired leases. Leases that are used in the same ranges share
// a place, and are revoked in batches: a batch costs about as much as one lease.
//
//	expired ──► waiting ──► running ──► gone
//	                           │          ▲
//	                           └► overdue ┘  asked for again from time to time
//
// A batch that needs an unavailable range never ends, and the table cannot tell which ranges those
// are. Three rules keep such batches from delaying others. An overdue batch gives up its turn.
// Places take turns, and each has only a few batches in flight. While any batch is overdue, a place
// must end a single lease before it gets a whole batch.
type expiring struct {
	number int // of expired leases
	places map[string]*place
	// turns are the places that may begin a batch, in round-robin order.
	turns []*place
	// running and overdue are the batches in flight, ordered by their timers. Both may still list
	// batches that have ended.
	running, overdue []*RevokeBatch
	// load is the sum of the sizes of the running batches, and late the number of overdue ones.
	load, late int
	// in has the batch of each lease that is being revoked.
	in map[int64]*RevokeBatch
	// begun are the leases whose turn has come, less those that could in the ticks before;
	// pace is how many may in this one.
	begun, pace int64
	writes      int64 // of others, in a tick
	key         []byte
}

// place is the expired leases that have the same pairs.
type place struct {
	key string
	// first is the pair with the lowest range id, zero if there is none.
	first meta.LeasePair
	// waiting may still list leases that are gone.
	waiting []*Lease
	// running and overdue count its batches in flight.
	running, overdue int
	// trustedUntil is how long its last ended batch shows that its ranges are available.
	trustedUntil int64
	inTurns      bool
}

// RevokeBatch is expired leases that are to be revoked together.
type RevokeBatch struct {
	Leases []*Lease
	// Place is one of the pairs that they share, zero if they have none.
	Place meta.LeasePair
	// Again: it was asked for before.
	Again bool
	// Turn is the caller's: it picks the node that is asked next.
	Turn int

	place   *place
	timer   int64 // when it becomes overdue, or is asked for again
	size    int   // leases at its beginning
	left    int   // leases that are not gone
	overdue bool
}

const (
	// fewWrites of others in a tick are none that revokes could take much from.
	fewWrites = 5
	// spareBatches is how many batches a place may have in flight beyond LeaseConfig.MaxExpiring, so that
	// a large lease does not hold up the others of its ranges.
	spareBatches = 2
)

func newExpiring() expiring {
	return expiring{places: map[string]*place{}, in: map[int64]*RevokeBatch{}}
}

// tick begins a tick after one with so many writes of others. What counts of them falls
// slowly: ticks come late on a busy machine, and then several at once.
func (x *expiring) tick(writes, atLeast int64) {
	x.begun = max(0, x.begun-x.pace)
	x.writes = max(writes, x.writes*7/8)
	x.pace = max(atLeast, 2*x.writes)
	if x.writes < fewWrites {
		x.pace = math.MaxInt64
	}
}

// add takes in a lease that has expired.
func (x *expiring) add(l *Lease) {
	x.number++
	pairs := l.pairs
	if len(pairs) > 1 {
		pairs = slices.SortedFunc(slices.Values(pairs), func(a, b meta.LeasePair) int {
			return cmp.Or(cmp.Compare(a.RangeID, b.RangeID), cmp.Compare(a.Epoch, b.Epoch))
		})
	}
	x.key = x.key[:0]
	for _, pair := range pairs {
		x.key = binary.AppendUvarint(binary.AppendUvarint(x.key, pair.RangeID), pair.Epoch)
	}
	p := x.places[string(x.key)]
	if p == nil {
		p = &place{key: string(x.key)}
		if len(pairs) > 0 {
			p.first = pairs[0]
		}
		x.places[p.key] = p
	}
	p.waiting = append(p.waiting, l)
	x.review(p)
}

// review lines a place up for a turn if it has waiting leases, and forgets it if it has none at all.
func (x *expiring) review(p *place) {
	switch {
	case p.inTurns:
	case len(p.waiting) > 0:
		p.inTurns, x.turns = true, append(x.turns, p)
	case p.running+p.overdue == 0:
		delete(x.places, p.key)
	}
}

// remove forgets a lease that is gone. If that ends its batch, the place is trusted until the given time.
func (x *expiring) remove(l *Lease, trustedUntil int64) {
	x.number--
	b := x.in[l.id]
	if b == nil {
		return // it waits
	}
	delete(x.in, l.id)
	if b.left--; b.left > 0 {
		return
	}
	if b.overdue {
		x.late--
		b.place.overdue--
	} else {
		x.load -= b.size
		b.place.running--
	}
	b.place.trustedUntil = trustedUntil
	x.review(b.place)
}

// again takes the turns of the batches that have become overdue, and returns those that are to be
// asked for again, with what is left of them.
func (x *expiring) again(now int64, cfg *LeaseConfig) (batches []*RevokeBatch) {
	for len(x.running) > 0 && (x.running[0].left == 0 || x.running[0].timer <= now) {
		b := pop(&x.running)
		if b.left == 0 {
			continue
		}
		x.load, x.late = x.load-b.size, x.late+1
		b.place.running--
		b.place.overdue++
		b.overdue, b.timer = true, b.timer-cfg.TurnMillis+cfg.RetryMillis
		x.overdue = append(x.overdue, b)
		x.review(b.place)
	}
	for leases := 0; leases < cfg.MinPerTick && len(x.overdue) > 0 && (x.overdue[0].left == 0 || x.overdue[0].timer <= now); {
		b := pop(&x.overdue)
		if b.left == 0 {
			continue
		}
		b.timer, b.Again = now+cfg.RetryMillis, true
		b.Leases = slices.DeleteFunc(b.Leases, func(l *Lease) bool { return l.state == gone })
		x.overdue, batches = append(x.overdue, b), append(batches, b)
		leases += b.left
	}
	return batches
}

// next begins the batches whose turn it is, and returns them.
func (x *expiring) next(now int64, cfg *LeaseConfig) (batches []*RevokeBatch) {
	for len(x.turns) > 0 && x.load < cfg.MaxExpiring*cfg.MaxTogether && x.begun < x.pace {
		p := pop(&x.turns)
		p.inTurns = false
		size := cfg.MaxTogether
		probing := x.late > 0 && now >= p.trustedUntil
		if probing {
			size = 1
		}
		if p.running+p.overdue >= cfg.MaxExpiring+spareBatches || probing && p.running > 0 {
			continue // it is reviewed when one of these ends or becomes overdue
		}
		b := &RevokeBatch{Place: p.first, place: p, timer: now + cfg.TurnMillis}
		for len(p.waiting) > 0 && len(b.Leases) < size {
			if l := pop(&p.waiting); l.state != gone {
				b.Leases, x.in[l.id] = append(b.Leases, l), b
			}
		}
		if b.size, b.left = len(b.Leases), len(b.Leases); b.size > 0 {
			p.running++
			x.running, batches = append(x.running, b), append(batches, b)
			x.load += b.size
			x.begun += int64(b.size)
		}
		x.review(p)
	}
	return batches
}

// pop removes the first element of a queue that is not empty.
func pop[T any](queue *[]*T) *T {
	first := (*queue)[0]
	(*queue)[0] = nil
	*queue = (*queue)[1:]
	return first
}
