package simulation

import (
	"fmt"
	"hash/fnv"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/hawser-kv/hawser/range/compactor"
	"github.com/hawser-kv/hawser/tests/support/history"
)

// This file has the fault that slows some kinds of background work, through all restarts, while the rest of the
// cluster runs at full speed. The faults of slowness.go hit half of all tasks, so little happens while they last.

const (
	// slowWorkOdds: one of so many kinds of work is slow, besides writingOut. Each of their steps is up to slowWorkLag late.
	slowWorkOdds, slowWorkLag = 8, 1200 * time.Millisecond
	// pendingPause is the longest time between two operations that make or meet a pending deletion.
	pendingPause = 600 * time.Millisecond
	// heldFor is time enough for all replicas to apply a deletion, and to write it out unless it is held.
	heldFor = time.Second
	// servedWithin is how long watchers may take for the events before a pending deletion.
	servedWithin = 10 * time.Second
)

// writingOut is the work of the task that writes out large deletions.
var writingOut = runtime.FuncForPC(reflect.ValueOf((*compactor.Materialiser).Run).Pointer()).Name()

// callersWork names the work of the calling task by its outermost function outside the runtimes. Nobody lists
// the kinds, so a new task can be slow at once. A periodic task waits outside its function, and gets "".
func callersWork() (work string) {
	var callers [32]uintptr
	frames := runtime.CallersFrames(callers[:runtime.Callers(2, callers[:])])
	for more := true; more; {
		var f runtime.Frame
		f, more = frames.Next()
		// The file tells the package. A closure of an inlined function is named after the caller's.
		if strings.Contains(f.Function, "/hawser/") && !strings.Contains(f.File, "/internal/background/") && !strings.Contains(f.File, "/tests/simulation/") {
			work = f.Function
		}
	}
	return work
}

// slowWork is the fault of one world, and the client that keeps a large deletion pending.
type slowWork struct {
	w      *world
	client *simClient
	// kinds selects the slow kinds of work. members has a bit for each member on which they are slow.
	kinds, members uint64
	// filled is the key beside which the client has put keys that it has not deleted yet, or nil.
	filled []byte
	// holders write out no deletion above heldAbove at all.
	holders   []*simNode
	heldAbove int64
}

func newSlowWork(w *world) *slowWork {
	w.stats.Pauses++
	s := &slowWork{w: w, client: w.addClient(), kinds: w.rng.Uint64(), members: w.rng.Uint64() | w.rng.Uint64()}
	w.repeat(pendingPause, s.act)
	return s
}

// slows reports whether a member's work is slow now. s may be nil.
func (s *slowWork) slows(n *simNode) bool {
	return s != nil && s.w.playing && s.w.opt.Faults && s.members>>(n.index%64)&1 == 1
}

// lag returns how late a step of a member's task is. s may be nil.
func (s *slowWork) lag(n *simNode, c *coroutine) time.Duration {
	if !s.slows(n) {
		return 0
	}
	kind := fnv.New64a()
	if fmt.Fprint(kind, s.kinds, c.work); c.work == "" {
		fmt.Fprint(kind, c.number)
	}
	if c.work != writingOut && kind.Sum64()>>32%slowWorkOdds > 0 {
		return 0
	}
	return s.w.upTo(slowWorkLag)
}

// holds reports whether a member must leave its oldest deletion pending. s may be nil.
func (s *slowWork) holds(n *simNode) bool {
	return s != nil && slices.Contains(s.holders, n) && n.core.MVCC.PendingFrom() > s.heldAbove && n.core.MVCC.Pending() > 0
}

// act races a pending deletion with an operation or a crash. If there is none, it takes a step towards one.
func (s *slowWork) act() {
	w, c := s.w, s.client
	if !w.takesWrites() {
		return
	}
	c.take()
	switch n, key := s.pendingSomewhere(); {
	case n != nil:
		choices := s.races(n, key)
		choices.offer(len(c.watches) < 2*w.opt.mix.watches, func() { c.watchFromThePast(nil, key) })
		choices.offer(w.crashing() && w.hasEarnedFault(1), func() { w.faultsSpent++; w.failedIf(n.crashSoon()) })
		choices[w.rng.IntN(len(choices))]()
	case c.op != nil:
	case s.filled == nil:
		s.filled = c.key()
		c.fillBeside(s.filled)
	default:
		c.deleteBeside(s.filled)
		s.filled = nil
	}
}

// pendingSomewhere draws a member that is up and has a pending deletion, and a key of that. It returns nil if there is none.
func (s *slowWork) pendingSomewhere() (*simNode, []byte) {
	for _, i := range s.w.rng.Perm(len(s.w.nodes)) {
		if n := s.w.nodes[i]; n.up() && n.core.Router.Directory() != nil {
			if pending := n.core.MVCC.PendingIn([]byte("k"), []byte("l")); len(pending) > 0 {
				return n, []byte(max("k", string(pending[0].Start)))
			}
		}
	}
	return nil, nil
}

// races returns the operations that must wait for a member's pending deletion of a key, or carry it along.
func (s *slowWork) races(n *simNode, key []byte) operations {
	return append(s.w.reshapings(n, n.core.Router.Directory().Lookup(key)), s.client.compactAll, s.client.compactAll)
}

// watchFromThePast watches the keys from one on, since a recent revision. Any server does if n is nil.
func (c *simClient) watchFromThePast(n *simNode, start []byte) *simWatch {
	wt := &simWatch{c: c, Watch: &history.Watch{Name: fmt.Sprintf("client %d watch %d", c.id, len(c.watches)), Start: string(start), End: "l"}}
	wt.next, wt.PrevKV = max(1, c.lastRevision()-c.w.rng.Int64N(15)), c.w.rng.IntN(2) == 0
	if c.watches = append(c.watches, wt); n != nil {
		wt.connectTo(n)
	}
	return wt
}

// playCoda holds a large deletion on all members of a cluster at rest. Every server must still give its watchers
// the events before it. Then some members write it out, and the others meet compactions and reshapings. s may be nil.
func (s *slowWork) playCoda() error {
	if s == nil {
		return nil
	}
	w, c, key := s.w, s.client, keyAt(s.w.rng.IntN(s.w.keys()))
	answered := func() bool { return c.op == nil && w.whole() }
	if err := w.quiesce(answered); err != nil {
		return err
	}
	c.fillBeside(key)
	fill := c.op
	if err := w.quiesce(answered); err != nil || fill == nil || fill.Outcome != history.OK {
		return err
	}
	s.holders, s.heldAbove = w.remaining(), revisionOf(fill)
	defer func() { s.holders = nil }()
	c.deleteBeside(key)
	if err := w.quiesce(answered); err != nil {
		return err
	}
	if err := w.quiesceFor(heldFor); err != nil {
		return err
	}
	if err := s.awaitEarlierEvents(key); err != nil {
		return err
	}
	s.holders = slices.DeleteFunc(s.holders, func(*simNode) bool { return w.rng.IntN(2) == 0 })
	for range codaSteps / 2 {
		if err := w.quiesceFor(codaPause); err != nil {
			return err
		}
		n, key := s.pendingSomewhere()
		if n == nil {
			break
		}
		choices := s.races(n, key)
		choices[w.rng.IntN(len(choices))]()
	}
	return nil
}

// awaitEarlierEvents begins a watcher in the past on every server, and waits until all have the revision heldAbove.
func (s *slowWork) awaitEarlierEvents(key []byte) error {
	w, c := s.w, s.w.addClient()
	for _, n := range w.readyServers() {
		wt := c.watchFromThePast(n, key)
		wt.next = min(wt.next, s.heldAbove)
	}
	waits := func(wt *simWatch) bool { return !wt.over && wt.next <= s.heldAbove }
	until := w.time.now + servedWithin
	if err := w.quiesce(func() bool { return !slices.ContainsFunc(c.watches, waits) || w.time.now >= until }); err != nil {
		return err
	}
	// A snapshot has the deletion written out. A server that follows such a replica cannot know what the others lack.
	if slices.ContainsFunc(s.holders, func(n *simNode) bool { return n.up() && n.stores(fmt.Appendf(nil, "%s/9", key)) && !s.holds(n) }) {
		return nil
	}
	if i := slices.IndexFunc(c.watches, waits); i >= 0 {
		return fmt.Errorf("%s does not get revision %d while a later deletion is pending: %s", c.watches[i].Name, s.heldAbove, w.pending())
	}
	w.stats.Sightings[heldDeletion]++
	return nil
}
