package simulation

import (
	"fmt"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/tests/support/history"
)

// This file gives the watchers' reads of remote history a duration, and checks that a watcher which fell behind
// catches up while the writes continue. All other checks of watchers wait until the writes have stopped.

const (
	// A scan of history has room for at least eventsPerScan small events. The reader may then rest for scanPause.
	eventsPerScan, scanPause = 5, 100 * time.Millisecond
	// eventOverhead is about what an event takes on a link, besides its value and the previous one.
	eventOverhead = 100
	// A watcher falls up to maxBehind writes behind. It has caught up once it has kept pace for steadyWrites,
	// which must be within catchUpWrites.
	maxBehind, steadyWrites, catchUpWrites = 40, 12, 400
)

// roomyStreamBytes is a stream's limit that leaves a scan at least eventsPerScan of any size.
const roomyStreamBytes = 64 << 10

// fitSlowLinks raises the limits that would leave a scan fewer than eventsPerScan. That of a stream may stay small
// if the hub can keep all events that arrive meanwhile. It must keep those of a few scans, or nobody can rejoin.
func (t *thresholds) fitSlowLinks() {
	t.feedWindowBytes, t.feedBytes = 0, 0 // The live feed must carry the writes.
	if t.chunkBytes = 4 << 10; t.watch.BufferBytes > 0 {
		t.watch.StreamBytes, t.watch.BufferBytes = roomyStreamBytes, 16<<10
	}
}

// slowLinks are those between one server and all others. They carry sessions, calls and feeds, but not Raft.
type slowLinks struct {
	server  *simNode
	latency time.Duration
	// perByte is how long a byte of a response to the server takes. All share one line, which is busy until busyUntil.
	perByte, busyUntil time.Duration
}

// returned takes a response that is about to be sent to a server. l may be nil.
func (l *slowLinks) returned(to *simNode, m proto.Message) {
	if l != nil && to == l.server {
		l.busyUntil = max(l.busyUntil, to.w.time.now) + time.Duration(proto.Size(m))*l.perByte
	}
}

// delay returns how much longer a message between two servers takes that is sent now. l may be nil.
func (l *slowLinks) delay(from, to int) time.Duration {
	switch {
	case l == nil || from != l.server.index && to != l.server.index:
		return 0
	case to == l.server.index:
		return l.latency + max(0, l.busyUntil-l.server.w.time.now)
	}
	return l.latency
}

// travel blocks a task that reads history for watchers, for as long as a message between two servers takes.
// Other callers of blocking reads may hold a lock, or are no tasks.
func (p *peer) travel(from, to *simNode) {
	w, c := p.to.w, p.from.n.tasks.running
	if w.opt.SlowLinks == 0 || c == nil || !c.runs || !strings.Contains(c.work, "/proxy/watch.") {
		return
	}
	if w.playing {
		c.block(w.upTo(w.opt.SlowLinks))
	} else if d := w.slowLinks.delay(from.index, to.index); d > 0 {
		c.block(d)
	}
}

// chase is one watcher behind a steady stream of writes.
type chase struct {
	w      *world
	server *simNode
	// keys are written in turn, one every interval.
	keys       [][]byte
	valueBytes int
	interval   time.Duration
	// writes has all that have begun.
	writes []*history.Op
	// due is the revision that the watcher must have at the next look. It has kept pace for steady looks,
	// which began at the revision steadyFrom.
	due, steadyFrom int64
	steady          int
	deadline        chaseDeadline
}

// chaseDeadline gives a watcher catchUpWrites to catch up.
type chaseDeadline struct {
	// smallScans says that a scan brings only two or three events, so that a backlog alone may take longer. The backlog
	// also has the gaps of a feed that moves. The time then starts again whenever the watcher advances within the
	// first catchUpWrites. One that never gains on the writes still passes those, and runs out of time.
	smallScans bool
	// writes counts all writes, and waited those since the time has started.
	writes, waited int
	// next is the revision that the watcher wanted at the last write. backlogEnd is the last of the first catchUpWrites.
	next, backlogEnd int64
}

// passes counts a write, at which the watcher wants next and the cluster has last. It reports whether the time is up.
func (d *chaseDeadline) passes(next, last int64) bool {
	if d.writes++; d.writes <= catchUpWrites {
		d.backlogEnd = last
	}
	if d.waited++; d.smallScans && d.next < next && next <= d.backlogEnd {
		d.waited = 0
	}
	d.next = next
	return d.waited >= catchUpWrites
}

// checkCatchingUp has a watcher fall behind in a cluster at rest, by a start in the past or by a client that stops reading.
func (w *world) checkCatchingUp() error {
	if w.opt.SlowLinks == 0 || !w.takesWrites() {
		return nil
	}
	if err := w.quiesce(w.whole); err != nil {
		return err
	}
	ch := w.newChase()
	defer func() { w.slowLinks = nil }()
	c := w.addClient()
	defer c.stopWatching()
	late := ch.newWatch(c, "late")
	if w.rng.IntN(2) == 0 {
		c.watches = append(c.watches, ch.newWatch(c, "live"))
	}
	stops := w.rng.IntN(3) == 0
	if stops {
		late.connectTo(ch.server)
	}
	for _, live := range c.watches {
		live.connectTo(ch.server)
	}
	backlog := steadyWrites + w.rng.IntN(maxBehind-steadyWrites)
	return ch.writeUntil(func() bool {
		if backlog--; backlog == 0 {
			if !stops {
				late.next = ch.firstRevision()
				late.connectTo(ch.server)
			}
			c.watches = append(c.watches, late) // From here on its client reads.
		}
		return backlog < 0 && ch.judge(late)
	})
}

// newChase slows the links of a server, if possible of one that lacks a range. They carry the writes four times over.
// If the hub's memory is short, the writes are slower than history is read. Otherwise they may be much faster.
func (w *world) newChase() *chase {
	ch := &chase{w: w, valueBytes: 16, deadline: chaseDeadline{smallScans: w.opt.thresholds.watch.StreamBytes < roomyStreamBytes}}
	servers := w.readyServers()
	for _, i := range w.rng.Perm(len(servers)) {
		ch.server = servers[i]
		lacks := func(key []byte) bool { return !ch.server.stores(key) }
		if ch.keys = [][]byte{w.keyWith(lacks)}; lacks(ch.keys[0]) {
			break
		}
	}
	if w.rng.IntN(2) == 0 {
		ch.keys = append(ch.keys, keyAt(w.rng.IntN(w.keys())))
	}
	for i, key := range ch.keys {
		ch.keys[i] = fmt.Appendf(nil, "%s/chased", key)
	}
	slices.SortFunc(ch.keys, slices.Compare)
	roundTrip, directory := 2*w.opt.SlowLinks, ch.server.front().Router.Directory()
	if w.opt.thresholds.watch.BufferBytes == 0 {
		ch.valueBytes, ch.interval = 16<<w.rng.IntN(6), roundTrip/4
	} else {
		// Sources are asked in turn here, and a scan may ask each of them twice.
		all := directory.All()
		ranges := 1 + slices.Index(all, directory.Lookup(ch.keys[len(ch.keys)-1])) - slices.Index(all, directory.Lookup(ch.keys[0]))
		scan := 2*time.Duration(min(ranges, len(w.nodes)))*roundTrip + scanPause
		ch.interval = 3 * scan / (2 * eventsPerScan)
	}
	w.slowLinks = &slowLinks{server: ch.server, latency: w.opt.SlowLinks, perByte: ch.interval / time.Duration(4*(2*ch.valueBytes+eventOverhead))}
	if w.opt.LargeValues {
		// Other writes, such as a lease's expiry, have far larger events. The line sends a response in one piece, so
		// one that took an election timeout would make the other nodes seem silent, at every attempt.
		w.slowLinks.perByte = min(w.slowLinks.perByte, electionTimeout/4/(2*maxEnlargedBytes))
	}
	return ch
}

func (ch *chase) newWatch(c *simClient, name string) *simWatch {
	last := ch.keys[len(ch.keys)-1]
	return &simWatch{c: c, Watch: &history.Watch{
		Name: fmt.Sprintf("the %s watcher on server %d", name, ch.server.index), Start: string(ch.keys[0]), End: string(last) + "\x00", PrevKV: ch.w.rng.IntN(2) == 0,
	}}
}

// writeUntil begins a write every interval, without waiting for earlier ones, until done.
func (ch *chase) writeUntil(done func() bool) error {
	w, ended := ch.w, false
	var write func()
	write = func() {
		if ended = done(); ended {
			return
		}
		w.time.after(ch.interval, write)
		if c := w.spareClient(straggleClients); c != nil {
			put := &pb.PutRequest{Key: ch.keys[len(ch.writes)%len(ch.keys)], Value: fmt.Appendf(nil, "%0*d", ch.valueBytes, w.tick())}
			op := &history.Op{Client: c.id, Put: put}
			ch.writes = append(ch.writes, op)
			c.begin(op)
		}
	}
	for write(); !ended; {
		until := w.time.now + time.Second
		if err := w.quiesce(func() bool { return ended || w.time.now >= until }); err != nil {
			return err
		}
	}
	return w.fail
}

// firstRevision returns the lowest revision of the acknowledged writes, or 0.
func (ch *chase) firstRevision() (first int64) {
	for _, op := range ch.writes {
		if op.Answer != nil && (first == 0 || revisionOf(op) < first) {
			first = revisionOf(op)
		}
	}
	return first
}

// lastRevision returns the highest revision of the acknowledged writes up to a limit, or 0.
func (ch *chase) lastRevision(limit int64) (last int64) {
	for _, op := range ch.writes {
		if op.Answer != nil && revisionOf(op) <= limit {
			last = max(last, revisionOf(op))
		}
	}
	return last
}

// judge looks at a watcher at each write after it began to catch up, and reports whether the chase is over. The watcher
// keeps pace if it has all that its server's frontier had passed at the last look. Meanwhile it must also get an
// answer to a progress request, which shows that the frontier keeps pace too.
func (ch *chase) judge(wt *simWatch) (over bool) {
	w := ch.w
	if wt.take(); wt.over || !ch.server.up() || wt.node != ch.server { // A compaction or a planned stop has ended it.
		return true
	}
	if ch.steady++; wt.conn == nil || wt.next <= ch.due {
		ch.steady = 0
	}
	if ch.steady == 1 {
		ch.steadyFrom = w.lastAnswered
	}
	if ch.steady%steadyWrites == 1 {
		wt.progress()
	}
	// If a quota refuses the writes, the watcher may start in the future, where it gets no progress.
	if ch.steady >= steadyWrites && (wt.promised >= ch.steadyFrom || wt.From > w.lastAnswered) {
		w.sightings.count(caughtUp, wt.lastEvent > ch.steadyFrom && !ch.server.stores(ch.keys[0]))
		return true
	}
	if ch.deadline.passes(wt.next, w.lastAnswered) {
		w.failed(fmt.Errorf("%s does not catch up with a write of %d bytes every %v, over links of %v: it wants revision %d and has progress at %d, of %d",
			wt.Name, ch.valueBytes, ch.interval, w.opt.SlowLinks, wt.next, wt.promised, w.lastAnswered))
		return true
	}
	ch.due = ch.lastRevision(ch.server.front().Frontier.Complete([]byte(wt.Start), []byte(wt.End)))
	return false
}
