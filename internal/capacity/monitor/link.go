package monitor

import (
	"slices"
	"sync/atomic"
	"time"
)

const (
	// Bytes have waited if they arrive a round trip plus linkSlack later than they could have.
	linkSlack = 10 * time.Millisecond
	// Samples are sparse, so one that has waited stands for at least sampleSpan.
	sampleSpan = 100 * time.Millisecond
	// The link has a queue in a tick if so much of its bytes and its time have waited, for two peers
	// at least. A single one could be slow, so it counts only if no other is reachable.
	waitingBytes, waitingTime = 0.55, 0.5
	// A queue of our own holds at least minBacklog bytes on average, which is two packets. A delay of fewer is distance.
	minBacklog = 3000
	// The queue stands once it has lasted for more than a tick and the round trips of TCP's slow start.
	slowStartTrips = 12
	// It stands at once if the bytes for two peers wait for those round trips and longWait, and still do a sampleSpan
	// later. After a pause they would all arrive together. By the next tick, a sudden overload would have queued too much.
	longWait = 250 * time.Millisecond
	// fullTicks is for how long the link then counts as full.
	fullTicks = 10
)

// link measures how long the bytes for other members wait on their way.
type link struct {
	// fullFor counts the ticks down from fullTicks. The monitor's mutex guards the rest.
	fullFor atomic.Int32
	// lasted is the length of the latest ticks, all of which had a queue.
	lasted time.Duration
	// distant is set if the last tick had a lasting delay without a backlog.
	distant bool

	// These are of the current tick. slow has the peers whose bytes have waited, and roundTrip their longest.
	queue         queue
	bytes, waited int
	slow          []uint64
	roundTrip     time.Duration
	// longSince has the time of each peer's first long wait. slowest is the first peer whose long waits have lasted, or 0.
	longSince map[uint64]time.Time
	slowest   uint64
	// byteSeconds sums the waits of all bytes. Divided by the time, it is the mean backlog.
	byteSeconds float64
}

// Delivered takes some bytes that have reached a peer, wait later than the fastest did, over a path with a
// round trip. It reports whether they have waited, or else whether the path has become longer by that time.
func (m *Monitor) Delivered(peer uint64, bytes int, wait, roundTrip time.Duration) (waited, distance bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.now == nil {
		return false, false
	}
	return m.link.delivered(m.now(), peer, bytes, wait, roundTrip)
}

// delivered is Monitor.Delivered at a given time.
func (l *link) delivered(now time.Time, peer uint64, bytes int, wait, roundTrip time.Duration) (waited, distance bool) {
	l.bytes += bytes
	if wait <= roundTrip+linkSlack {
		return false, false
	}
	l.byteSeconds += float64(bytes) * wait.Seconds()
	l.queue.add(now, max(wait, sampleSpan))
	if l.distant && !l.hasBacklog(tickLength) {
		return false, true
	}
	l.waited += bytes
	l.roundTrip = max(l.roundTrip, roundTrip)
	if !slices.Contains(l.slow, peer) {
		l.slow = append(l.slow, peer)
	}
	if wait > slowStartTrips*roundTrip+longWait {
		l.waitedLong(now, peer)
	}
	return true, false
}

// waitedLong takes a long wait, and finds the link full if those of two peers have lasted.
func (l *link) waitedLong(now time.Time, peer uint64) {
	switch since, ok := l.longSince[peer]; {
	case l.longSince == nil:
		l.longSince = map[uint64]time.Time{peer: now}
	case !ok:
		l.longSince[peer] = now
	case now.Sub(since) < sampleSpan:
	case l.slowest == 0:
		l.slowest = peer
	case l.slowest != peer && l.mostlyWaited() && l.hasBacklog(tickLength):
		l.fullFor.Store(fullTicks)
	}
}

// mostlyWaited reports whether most bytes of this tick have waited.
func (l *link) mostlyWaited() bool { return float64(l.waited) > waitingBytes*float64(l.bytes) }

// hasBacklog reports whether the waits of this tick amount to a queue of our own over a time.
func (l *link) hasBacklog(over time.Duration) bool { return l.byteSeconds >= minBacklog*over.Seconds() }

// tick returns 1 if the link had a standing queue in the elapsed time, and otherwise 0.
func (l *link) tick(elapsed time.Duration, reachable []uint64) (share float64) {
	delayed, backlog := l.queue.take(elapsed) >= waitingTime, l.hasBacklog(elapsed)
	l.distant = delayed && !backlog
	queued := delayed && backlog && l.mostlyWaited() && (len(l.slow) > 1 || slices.Equal(l.slow, reachable))
	fullFor := max(l.fullFor.Load()-1, 0)
	switch {
	case !queued:
		l.lasted = 0
	case fullFor > 0 || l.lasted > slowStartTrips*l.roundTrip:
		fullFor, share = fullTicks, 1
	default:
		l.lasted += elapsed
	}
	l.fullFor.Store(fullFor)
	clear(l.longSince)
	l.bytes, l.waited, l.slow, l.slowest, l.roundTrip, l.byteSeconds = 0, 0, l.slow[:0], 0, 0, 0
	return share
}

// LinkFull reports whether this node's link has had a standing queue in the last ten seconds. It takes no lock.
func (m *Monitor) LinkFull() bool { return m.link.fullFor.Load() > 0 }
