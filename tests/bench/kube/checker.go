package kube

import (
	"bytes"
	"fmt"
	"hash/crc32"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// version identifies a value of a key. The zero version is that of an absent key.
type version struct {
	revision int64
	checksum uint32
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func checksum(value []byte) uint32 { return crc32.Checksum(value, castagnoli) }

func versionOf(kv *mvccpb.KeyValue) version {
	return version{kv.GetModRevision(), checksum(kv.GetValue())}
}

// change is a write, or the event for it. after is zero for a deletion.
type change struct{ before, after version }

type changeID struct {
	key      string
	revision int64
}

// delivery is a change that the writer or some watcher has not reported yet.
type delivery struct {
	change
	// due is when the write was scheduled; zero until it is acknowledged.
	due time.Time
	// expiry: a lease made the change, and no writer will report it.
	expiry   bool
	arrivals [apiservers]time.Time
}

// position is the last event of a watch.
type position struct {
	revision int64
	key      []byte
}

// checker verifies that every watcher gets every change exactly once, in order, and with the right
// current and previous value. It also measures how late the events are. A write's acknowledgement
// and its events may arrive in any order. Its memory is bounded by what is in flight.
type checker struct {
	lags harness.Samples

	mu       sync.Mutex
	pending  map[changeID]*delivery
	last     [apiservers][resources]position
	progress [apiservers]int64
	// ambiguous has the keys of failed writes, which may have events without an acknowledgement.
	ambiguous map[string]bool
	// eventObjects is the change in the number of Event objects at each revision. It reveals an
	// expiry that no watcher got. verify folds old revisions into 0.
	eventObjects map[int64]int64
	received     int64
	violation    error
}

func newChecker() *checker {
	return &checker{pending: map[changeID]*delivery{}, ambiguous: map[string]bool{}, eventObjects: map[int64]int64{}}
}

func (c *checker) violate(format string, args ...any) {
	if c.violation == nil {
		c.violation = fmt.Errorf(format, args...)
	}
}

// acknowledged reports a successful write.
func (c *checker) acknowledged(key []byte, revision int64, ch change, due time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.update(changeID{string(key), revision}, ch, func(d *delivery) { d.due = due })
}

// failed reports a write with an ambiguous result.
func (c *checker) failed(key []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ambiguous[string(key)] = true
}

// event reports an event of an apiserver's watch of a resource.
func (c *checker) event(apiserver, resource int, e *mvccpb.Event, now time.Time) {
	key, revision := e.Kv.Key, e.Kv.ModRevision
	ch := change{before: versionOf(e.PrevKv)}
	if e.Type == mvccpb.Event_PUT {
		ch.after = versionOf(e.Kv)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.received++
	last := &c.last[apiserver][resource]
	switch {
	case !bytes.HasPrefix(key, []byte(prefixes[resource])):
		c.violate("apiserver %d got %q on its watch of %s", apiserver, key, prefixes[resource])
	case revision < last.revision || revision == last.revision && bytes.Compare(key, last.key) <= 0:
		c.violate("apiserver %d got %q at revision %d after %q at %d", apiserver, key, revision, last.key, last.revision)
	case revision <= c.progress[apiserver]:
		c.violate("apiserver %d got %q at revision %d after progress to %d", apiserver, key, revision, c.progress[apiserver])
	}
	*last = position{revision, key}
	isEvent, deleted := prefixes[resource] == eventPrefix, e.Type == mvccpb.Event_DELETE
	if deleted && e.PrevKv == nil {
		c.violate("apiserver %d got the deletion of %q at revision %d without prev_kv", apiserver, key, revision)
	}
	if isEvent && apiserver == 0 {
		if deleted {
			c.eventObjects[revision]--
		} else {
			c.eventObjects[revision]++
		}
	}
	c.update(changeID{string(key), revision}, ch, func(d *delivery) { d.arrivals[apiserver], d.expiry = now, isEvent && deleted })
}

// update adds one report to a delivery, and forgets the delivery once it is complete.
func (c *checker) update(id changeID, ch change, report func(*delivery)) {
	d := c.pending[id]
	if d == nil {
		d = &delivery{change: ch}
		c.pending[id] = d
	}
	if d.change != ch {
		c.violate("%q at revision %d was reported as both %+v and %+v", id.key, id.revision, d.change, ch)
	}
	report(d)
	if d.missing() >= 0 || d.due.IsZero() && !d.expiry {
		return
	}
	delete(c.pending, id)
	if !d.expiry {
		for _, at := range d.arrivals {
			c.lags.Add(at.Sub(d.due))
		}
	}
}

// missing returns an apiserver that lacks the event, or -1.
func (d *delivery) missing() int {
	for i, at := range d.arrivals {
		if at.IsZero() {
			return i
		}
	}
	return -1
}

// progressed reports a progress notification for all watches of an apiserver.
func (c *checker) progressed(apiserver int, revision int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.progress[apiserver] = max(c.progress[apiserver], revision)
}

// seen returns the revision up to which an apiserver has the events of a resource.
func (c *checker) seen(apiserver, resource int) int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return max(c.progress[apiserver], c.last[apiserver][resource].revision)
}

// reached reports whether all apiservers were told that they have everything up to a revision.
func (c *checker) reached(revision int64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, p := range c.progress {
		if p < revision {
			return false
		}
	}
	return true
}

// verify returns the first violation so far. No write may be in flight, and the revision must have
// been reached. eventObjects is the number of Event objects that the store had at it.
func (c *checker) verify(revision, eventObjects int64) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	for id, d := range c.pending {
		switch {
		case id.revision > revision:
			continue
		case d.missing() >= 0:
			c.violate("apiserver %d never got %q at revision %d", d.missing(), id.key, id.revision)
		case !c.ambiguous[id.key]:
			c.violate("the apiservers got %q at revision %d, which nobody wrote", id.key, id.revision)
		}
		delete(c.pending, id)
	}
	var watched int64
	for at, n := range c.eventObjects {
		if at <= revision {
			watched += n
			delete(c.eventObjects, at)
		}
	}
	if c.eventObjects[0] = watched; watched != eventObjects {
		c.violate("the store has %d Event objects at revision %d, but the watch events add up to %d", eventObjects, revision, watched)
	}
	return c.violation
}

// checked returns the number of events received.
func (c *checker) checked() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.received
}
