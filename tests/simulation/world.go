package simulation

import (
	"cmp"
	"errors"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"time"

	"github.com/hawser-kv/hawser/placement/autocompact"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/replica"
	"github.com/hawser-kv/hawser/tests/history"
)

// Options say what a world does.
type Options struct {
	Seed  uint64
	Steps int
	// Nodes of the world; 0: one.
	Nodes int
	// Replicas is how many nodes hold each range; 0: all. The others serve from those.
	Replicas int
	// MemberChanges is how many times an operator adds or removes a member at most. Nodes are then
	// the founders, and Replicas is --replicas.
	MemberChanges int
	// KeepRemoved has the operator leave a removed member running, until it stops by itself.
	KeepRemoved bool
	// Proxies is the number of standalone proxies of a cluster. Clients use them half the time.
	Proxies int
	// Moves is how many moves, drains, repairs and the like are asked for at most. It needs Replicas.
	Moves int
	// Balance has the balancer plan every second. Without, it plans once a day.
	Balance bool
	// QuotaBytes is the quota of each node; 0: none.
	QuotaBytes int64
	// NoTransfers keeps the world from moving leaders and the sequencer at random.
	NoTransfers bool
	// script drives the world before its Steps. It may be nil.
	script func(*world) error
	// Diverge runs the periodic check, and has the mover change data on single nodes. It needs Moves.
	Diverge bool
	// Disasters is about how often a new cluster is recovered from some disks. It excludes Moves.
	Disasters int
	// Clients with one request in flight each.
	Clients int
	// Crowd is the number of further clients, which send their requests all at once. The nodes then
	// have low limits for queues and held bytes.
	Crowd int
	// LargeValues makes some values large enough for blob files and head rows.
	LargeValues bool
	// Pressure lets LSM compactions fall behind, so that writers are throttled.
	Pressure bool
	// Idle has the nodes release their caches every few seconds.
	Idle bool
	// Goal makes the run a directed one: its Steps begin when the goal is reached. AimAtSequencer
	// has the goal's crash hit the sequencer's node.
	Goal           Goal
	AimAtSequencer bool
	// Splits is how many are asked for at most.
	Splits int
	// Merges has the clients of a cluster ask for merges.
	Merges bool
	// Sizes has the planner split and merge ranges by their size. It needs Moves.
	Sizes bool
	// SlowPlanning makes every task of the sequencer last up to several ticks.
	SlowPlanning bool
	// Patience is after how many steps a client may give a request up.
	Patience int
	// Shards is the number of workers for the ranges; the meta group has one more.
	Shards int
	// Network says how messages between nodes fare.
	Network NetworkOptions
	// Drift is by how many thousandths the nodes' clocks may be fast or slow.
	Drift int
	// Compactions lets the engines flush and compact.
	Compactions bool
	// Faults lets nodes crash, disks fail and fill up.
	Faults bool
	// Wipes lets a minority of the nodes lose their disks, if there are faults.
	Wipes bool
	// Rare is how rare faults are in a cluster: one of so many steps that could be one is. 0:
	// all are.
	Rare int
	// KeepEntries and MaxLogBytes are what Raft groups keep of their logs for others; 0:
	// the defaults.
	KeepEntries, MaxLogBytes uint64
	// IdleTicks is after how many ticks without writes a range goes to sleep; 0: 40.
	IdleTicks int
	// Rests lets all clients rest now and then, so that ranges go to sleep.
	Rests bool
	// Boundaries are the keys at which the cluster begins with further ranges.
	Boundaries [][]byte
	// Leases has the clients use leases.
	Leases bool
	// Auth has some clients be users whose permissions change.
	Auth bool
	// AutoCompaction is the window of periodic auto-compaction; 0: none.
	AutoCompaction time.Duration
	// MaxVersion is the cluster version; 0: the newest.
	MaxVersion placementpb.Version
	// Plant is a bug to be found by the checkers.
	Plant Plant
}

// world is one simulated cluster.
type world struct {
	opt   Options
	rng   *rand.Rand
	time  timeline
	net   *network
	nodes []*simNode
	// proxies are the standalone ones, which are not among nodes.
	proxies []*simNode
	// streams are the connections between the nodes, by their pairs.
	streams map[[2]int]*stream
	checker checker
	// promises are those of the Raft groups.
	promises promises
	// moment numbers what happens, for the recorded history.
	moment int64
	// diskStalled is set once a node may have detected a disk stall.
	diskStalled bool
	// restsUntil is when the clients go on.
	restsUntil time.Duration
	clients    []*simClient
	// left counts the requests that clients did not wait for.
	left   int
	leases leases
	// authority is who may do what.
	authority authority
	// operator changes the members, nil if they are fixed.
	operator *operator
	// mover gives the planner work, nil if nobody does.
	mover *mover
	// diverger and disasters are nil unless the options ask for them.
	diverger  *diverger
	disasters *disasters
	// merger merges ranges, nil if nobody does.
	merger *merger
	// sizer has the planner split and merge ranges, nil if it does not.
	sizer   *sizer
	pursuit pursuit
	// blockingReads counts remote reads by range, if it is not nil.
	blockingReads map[uint64]int

	run   history.Run
	stats Stats
	trace uint64
	fail  error
}

func newWorld(opt Options) (*world, error) {
	w := &world{opt: opt, rng: rand.New(rand.NewPCG(opt.Seed, 0x68617773)), promises: newPromises(), leases: newLeases(), authority: newAuthority()}
	w.pursuit.goal = opt.Goal
	w.run.Leases = map[int64]bool{}
	w.net = newNetwork(opt.Network, w.rng, &w.time, func(from, to int, msg any) { w.nodes[to].receive(from, msg) })
	for i := range max(1, opt.Nodes) {
		n := &simNode{w: w, index: i, disk: newDisk(), clock: clock{&w.time, 1000}}
		if opt.Drift > 0 {
			n.clock.rate += int64(w.rng.IntN(2*opt.Drift+1) - opt.Drift)
		}
		w.nodes = append(w.nodes, n)
		if n.clock.rate != w.nodes[0].clock.rate {
			w.stats.Skewed++
		}
	}
	if opt.Merges || opt.Sizes {
		w.merger = newMerger(w)
	}
	if opt.Sizes {
		w.sizer = newSizer(w)
	}
	if opt.MemberChanges+opt.Moves > 0 {
		w.operator = newOperator(w)
	}
	if opt.Diverge {
		w.diverger = newDiverger(w)
	}
	if opt.Disasters > 0 {
		w.disasters = newDisasters(w)
	}
	if opt.Moves > 0 {
		w.mover = newMover(w)
	}
	for _, n := range w.nodes {
		if err := n.start(); err != nil {
			return nil, err
		}
	}
	w.openStreams()
	for range opt.Proxies {
		w.addProxy()
	}
	w.checker.calm = !opt.Faults && w.operator == nil && opt.Network.Lost+opt.Network.Broken == 0
	for i := range opt.Clients {
		w.clients = append(w.clients, newClient(w, i))
	}
	w.loadWritePath()
	return w, nil
}

// replicas is how many nodes hold each range: the first ones.
func (w *world) replicas() int { return cmp.Or(w.opt.Replicas, w.opt.Nodes, 1) }

// clustered reports whether the world has a network.
func (w *world) clustered() bool { return len(w.nodes) > 1 || w.operator != nil }

// pick draws a node that is not down; nil if all are.
func (w *world) pick() *simNode {
	if !w.clustered() {
		return w.nodes[0]
	}
	first := w.rng.IntN(len(w.nodes))
	for i := range w.nodes {
		if n := w.nodes[(first+i)%len(w.nodes)]; !n.down {
			return n
		}
	}
	return nil
}

// failed ends the run with the first error that it is given.
func (w *world) failed(err error) {
	if w.fail == nil {
		w.fail = err
	}
}

func (w *world) failedIf(err error) {
	if err != nil {
		w.failed(err)
	}
}

func (w *world) note(format string, args ...any) {
	h := fnv.New64a()
	fmt.Fprintf(h, "%016x %d ", w.trace, w.moment)
	fmt.Fprintf(h, format, args...)
	w.trace = h.Sum64()
}

func (w *world) tick() int64 {
	w.moment++
	return w.moment
}

// step does one thing.
func (w *world) step() error {
	w.stats.Steps++
	for _, n := range w.nodes {
		w.authority.saw(n.core.Auth.View())
	}
	if w.clustered() {
		return w.clusterStep()
	}
	n := w.pick()
	if w.opt.Plant == AckBeforeSync && w.stats.Steps == w.opt.Steps/2 {
		n.disk.lies.Store(true)
	}
	p := w.rng.IntN(1000)
	switch {
	case p < 430:
		return n.round()
	case p < 470: // the disk has it; the store hears of it later, or crashes before
		return n.faulted(n.core.Store.SyncLog())
	case p < 600:
		_, err := n.core.Store.SyncNext(n.worker())
		return n.faulted(err)
	case p < 670:
		w.fire()
	case p < 740:
		n.core.Watch.Step()
	case p < 760:
		n.core.Watch.ReadHistory()
	case p < 775:
		_, err := n.core.Compactor.Step()
		return n.faulted(err)
	case p < 785:
		return n.faulted(n.materialise())
	case p < 788:
		if w.opt.Compactions {
			return n.compactEngine()
		}
	case p < 990 || !w.opt.Faults:
		if w.opt.Clients > 0 {
			w.clients[w.rng.IntN(w.opt.Clients)].act()
		}
	case p < 992:
		w.stats.Crashes++
		return n.crash()
	case p < 996:
		if n.crashAfter == 0 {
			n.crashAfter = 1 + w.rng.IntN(20)
		}
	case p < 998:
		if n.full = !n.full; n.full {
			w.stats.FullDisks++
		}
	default:
		// The disk fails for good at the next commit: as a crash, but the
		// process sees the error.
		n.crashAfter = 1
		w.stats.DiskFaults++
	}
	return nil
}

// quiesce lets everything under way end, without faults. It must within a bound of
// time.
func (w *world) quiesce(done func() bool) error {
	w.opt.Faults = false
	w.healed()
	began := w.time.now
	for i := range 400_000 {
		if i%20 == 0 && done() {
			w.stats.Rest = max(w.stats.Rest, w.time.now-began)
			return nil
		}
		if w.clustered() {
			if w.time.now-began > restWithin {
				break
			}
			w.fire()
		} else if i%8 == 6 {
			w.fire()
		}
		for _, n := range w.nodes {
			if n.down {
				continue
			}
			if err := n.quiesce(i); err != nil {
				return err
			}
		}
		for _, n := range w.proxies {
			if i%8 == 5 && n.up() {
				n.front().Watch.Step()
				n.front().Watch.ReadHistory()
			}
		}
		if i%8 == 7 {
			for _, c := range w.clients {
				c.take()
			}
		}
		if w.fail != nil {
			return w.fail
		}
	}
	return fmt.Errorf("it does not come to rest within %v: %s", w.time.now-began, w.pending())
}

// restWithin is after what time at most a cluster has done what was asked of it, once
// the faults have ended.
const restWithin = time.Minute

// healed ends all faults.
func (w *world) healed() {
	w.net.heal()
	for _, n := range w.nodes {
		n.full, n.crashAfter = false, 0
	}
}

// quiesce does the ith step towards rest. Background work is left to the node's tasks, so a lost
// wake-up shows.
func (n *simNode) quiesce(i int) (err error) {
	s := n.core.Store
	switch i % 8 {
	case 0, 1, 2, 3:
		for shard := 0; shard < s.Workers() && err == nil; shard++ {
			_, err = n.runRound(shard)
		}
	case 4:
		for shard := 0; shard < s.Workers() && err == nil; shard++ {
			_, err = s.SyncNext(shard)
		}
	}
	return err
}

func (w *world) pending() string {
	s := ""
	for _, c := range w.clients {
		if c.op != nil {
			s += fmt.Sprintf("%v; ", c.op)
		}
		for _, wt := range c.watches {
			at := -1
			if wt.node != nil {
				at = wt.node.index
			}
			s += fmt.Sprintf("watch %s of %q-%q from %d: next %d, promised %d, over %v, connected %v to node %d; ", wt.Name, wt.Start, wt.End, wt.From, wt.next, wt.promised, wt.over, wt.conn != nil, at)
		}
	}
	for _, n := range w.proxies {
		s += fmt.Sprintf("proxy %d: down %v, ready %v, %d unanswered; ", n.index, n.down, n.proxy.ready, n.asked)
	}
	for _, n := range w.nodes {
		if n.down {
			s += fmt.Sprintf("node %d is down; ", n.index)
			continue
		}
		committed, applied := n.core.Meta.Indexes()
		s += fmt.Sprintf("node %d: compaction at %d, forgotten %d, removed %d, frontier %d, %d keys to materialise; ", n.index,
			n.core.Compactor.Wanted(), n.core.MVCC.Forgotten(), n.core.Compactor.Removed(), n.core.Frontier.Complete(nil, nil), n.core.MVCC.Pending())
		s += fmt.Sprintf("node %d: ranges that lag: %v; placement: %+v; meta group: leader=%d term=%d committed=%d applied=%d; replicas: %s; ", n.index, n.core.Frontier.Lagging(),
			n.core.Placement.Stats(), n.core.Meta.Leader(), n.core.Meta.Term(), committed, applied, n.replicas())
	}
	return s
}

// replicas says what the replicas in memory are at.
func (n *simNode) replicas() (s string) {
	err := n.askAll(func(id uint64, st replica.Status, err error) {
		s += fmt.Sprintf("{%d: %v registered=%v queued=%d latches=%d %v} ", id, st.Raft, st.Registered, st.Queued, st.Latches, err)
	})
	if err != nil {
		return fmt.Sprint(s, err)
	}
	return s
}

// askAll asks the replicas in memory what they are at, in a round of each worker.
func (n *simNode) askAll(told func(id uint64, s replica.Status, err error)) error {
	for _, id := range n.core.Ranges.Loaded() {
		n.core.Store.Post(id, &replica.AskStatus{Done: func(s replica.Status, err error) { told(id, s, err) }})
	}
	for shard := range n.core.Store.Workers() {
		if _, err := n.runRound(shard); err != nil {
			return err
		}
	}
	return nil
}

// nothingQueued says that no leader of a range has a request in its hands.
func (w *world) nothingQueued() bool {
	none := true
	for _, n := range w.remaining() {
		if n.down {
			return false
		}
		if err := n.askAll(func(_ uint64, s replica.Status, _ error) { none = none && s.Queued == 0 }); err != nil {
			w.failed(err)
		}
	}
	return none
}

// Simulate runs one seed. An error tells what went wrong, or what the history
// contradicts.
func Simulate(opt Options) (stats Stats, err error) {
	w, err := newWorld(opt)
	if err != nil {
		return Stats{}, err
	}
	defer func() {
		w.stats.Trace, w.stats.Virtual = w.trace, w.time.now
		w.stats.Frames, w.stats.FramesLost, w.stats.FramesRepeated = w.net.stats.sent, w.net.stats.lost, w.net.stats.repeated
		w.stats.FramesLate = w.net.stats.late
		stats = w.stats
	}()
	// A failed run is closed too. Its goroutines would keep the whole world in memory, and
	// collecting garbage would take most of the time of later tests.
	if err := errors.Join(w.play(), w.close()); err != nil {
		return stats, err
	}
	ended, errs := history.CheckLeases(&w.run)
	w.stats.Ended = len(ended)
	return stats, errors.Join(append(errs, w.leases.check(ended))...)
}

// play takes the world from its start to rest.
func (w *world) play() error {
	steps := w.opt.Steps
	if w.opt.script != nil {
		if err := w.opt.script(w); err != nil {
			return err
		}
	}
	if err := w.pursue(); err != nil {
		return err
	}
	for range steps {
		if err := w.step(); err != nil {
			return err
		}
		if w.fail != nil {
			return w.fail
		}
	}
	return w.finish()
}

func (w *world) close() error {
	var errs []error
	for _, n := range w.proxies {
		n.closeProxy()
	}
	for _, n := range w.nodes {
		if !n.down {
			errs = append(errs, n.close())
		}
	}
	return errors.Join(errs...)
}

func (w *world) compactionPolicy() *autocompact.Policy {
	if w.opt.AutoCompaction == 0 {
		return nil
	}
	return autocompact.Periodic(w.opt.AutoCompaction)
}
