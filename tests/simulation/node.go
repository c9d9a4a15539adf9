package simulation

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/transport"
)

// errCrash is what the engine commit before which the node crashes gets.
var errCrash = errors.New("simulation: the node crashes before this commit")

const tickInterval = 100 * time.Millisecond

// simNode is a node, its disk and its clock.
type simNode struct {
	w *world
	// index in the world's nodes.
	index int
	disk  *disk
	clock clock
	core  *node.Core
	// proxy takes the place of core in a standalone proxy, and is nil in a member.
	proxy *simProxy
	// tasks runs the background work of its current life.
	tasks *taskRuntime
	// peers is the way to the other nodes, nil if there are none.
	peers *peers
	// frames are the Raft messages of the round, by the node that they go to.
	frames map[int]*frame
	// down: it has crashed and has not started again. pausedUntil: it does nothing
	// before that time.
	down bool
	// wiped: it has lost its disk, and is down for good.
	wiped bool
	// held: it is down until it is released.
	held bool
	// joined are the members when it joined, nil for a founder. gone: it is down for good, because
	// it was removed or lost.
	joined *placementpb.NodeList
	gone   bool
	// In a world of pods, nodeID is its id, ticket made its data, and pod is nil while it has none.
	nodeID uint64
	ticket *membership.JoinTicket
	pod    *pod
	// addresses say where replicas are, in a cluster.
	addresses *transport.Addresses
	// transfers are the snapshots that it sends.
	transfers []*transfer
	// asked are the splits and compactions that have no answer yet.
	asked       int
	pausedUntil time.Duration
	// paused are frames that came since it is paused, by their senders.
	paused map[int][]any
	// arrived counts the frames that it has taken, by the ID of their sender.
	arrived map[uint64]uint64
	// slowUntil is when its disk ends syncs again.
	slowUntil time.Duration
	// stalledWorker, heldBack and starvedUntil are the faults of slowness.go. heldBack may be nil.
	stalledWorker stalledWorker
	heldBack      *heldMessages
	starvedUntil  time.Duration
	// starvedHalf has a bit for each task that is starved, by its number.
	starvedHalf uint64
	// sluggish has a bit for each task that is late throughout the random phase.
	sluggish uint64
	// counted is the revision at which each range's key count was last checked.
	counted map[uint64]int64
	// handicap is what it cannot do although it answers.
	handicap handicap
	// behindUntil is when its LSM compactions catch up.
	behindUntil time.Duration
	cpu         *cpu
	// wronglyReady counts the ticks in a row in which it was ready without one of its replicas.
	wronglyReady int
	// life counts the node's starts: what belongs to an earlier one is dead.
	life int
	// committing shards are in a round, each before its commit within that of the one
	// before it.
	committing map[int]bool
	// crashAfter counts engine commits down to a crash; 0 for none.
	crashAfter int
	crashed    bool
	full       bool
	mistakes   mistakes
	// tokens are the passwords by which users have proved who they are, since it started.
	tokens map[string]string
}

// start starts the node on what its disk holds.
func (n *simNode) start() error {
	if n.gone || n.held || n.w.pods != nil && n.pod == nil || n.peers != nil && !n.down {
		return nil
	}
	if n.wiped {
		return n.startWiped()
	}
	n.life++
	n.crashed, n.crashAfter, n.down = false, 0, false
	n.asked, n.mistakes = 0, newMistakes()
	n.endSlowness()
	n.counted = map[uint64]int64{}
	n.committing, n.frames, n.paused = map[int]bool{}, map[int]*frame{}, map[int][]any{}
	if n.w.clustered() {
		n.peers = newPeers(n)
	}
	life := n.life
	n.tasks = n.newTasks(life)
	n.tasks.delay = n.w.schedulingDelay
	n.tasks.starvedFor = n.starvedFor
	n.tasks.lag = n.lag
	cfg := n.config()
	if n.ticket != nil {
		cfg.UseTicket(n.ticket)
		cfg.MemberPolicy.MaxLearners = 1 + int(n.w.opt.Seed/2%2)
	}
	n.w.tuneWritePath(&cfg)
	if n.w.opt.Seed%4 == 3 {
		cfg.BucketBytes = 512 // so that sizes are stored and replayed
	}
	if n.cpu = newCPU(&n.w.time, n.w.opt.Shards); n.w.sizer != nil {
		cfg.MinOverloadWrites = overloadWrites
	}
	if n.peers == nil {
		cfg.Connect = connectAlone // a world of one node has no network
	}
	core, err := node.OpenCore(cfg)
	if err != nil {
		return fmt.Errorf("start %d of node %d: %w", n.life, n.index, err)
	}
	n.core = core
	n.keepTokens()
	n.w.auditor.started(n)
	if err := n.w.promises.kept(n); err != nil {
		return err
	}
	if n.peers != nil {
		n.peers.begin()
	}
	core.StartTasks(n.tasks.group, n.ended)
	if n.peers == nil {
		core.Placement.Attach(core.NodeID, core.Client.Deliver)
	}
	core.Begin()
	core.StartMemberTasks(n.tasks.group)
	n.startMembership()
	if n.w.mover != nil {
		n.eraseListed()
		if err := n.checkCounts(); err != nil {
			return err
		}
	}
	n.tickLater()
	return nil
}

// up says that the node does something.
func (n *simNode) up() bool { return !n.down && n.pausedUntil <= n.w.time.now }

// asks counts a question until it is answered.
func (n *simNode) asks() (answered func()) {
	life := n.life
	n.asked++
	return func() {
		if n.life == life {
			n.asked--
		}
	}
}

// id is the node's id in a cluster.
func (n *simNode) id() uint64 {
	if n.proxy != nil {
		return n.proxy.id
	}
	return cmp.Or(n.nodeID, uint64(n.index+1))
}

// after calls f when d has passed on the node's clock, if it lives until then.
func (n *simNode) after(d time.Duration, f func()) (stop func()) { return n.afterIn(n.life, d, f) }

// afterIn is after for one life of the node, which may have ended.
func (n *simNode) afterIn(life int, d time.Duration, f func()) (stop func()) {
	return n.clock.after(d, func() {
		n.w.whenUp(n.index, func() {
			if n.life == life {
				f()
			}
		})
	})
}

// tickLater has the node tick for as long as it lives.
func (n *simNode) tickLater() {
	n.after(tickInterval, func() {
		n.core.Store.Tick()
		if n.peers != nil {
			n.peers.audit.ticks++
			n.w.failedIf(n.w.auditor.ticked(n))
		}
		n.w.failedIf(n.w.outage.checkNudges(n))
		n.w.failedIf(n.w.mover.ticked(n))
		n.w.failedIf(n.relieve())
		n.w.failedIf(n.checkReadiness())
		if err := n.core.Store.PollSpace(); err != nil {
			n.w.failed(err)
		}
		n.tickLater()
	})
}

// crash ends the node as a power failure would: of what was not synced some is gone,
// or all. The other nodes go on. They hear of it soon, or at once, as if the process alone
// had died.
func (n *simNode) crash() error {
	if n.peers != nil && n.w.rng.IntN(2) == 0 {
		return n.crashNoticed(deathNoticed)
	}
	return n.crashNoticed(breakNoticed)
}

// crashNoticed is a crash of which the other nodes hear within a time.
func (n *simNode) crashNoticed(within time.Duration) error {
	down := maxDown
	if n.w.rng.IntN(2) == 0 {
		down = soonBack
	}
	return n.crashFor(n.w.faultTime(down), within)
}

// crashFor is a crash after which a node of several is down for some time.
func (n *simNode) crashFor(down, noticed time.Duration) error {
	w, old := n.w, n.core
	n.disk.reads.countdown.Store(0)
	image, kept, err := n.disk.crashed(w.rng, func() error { return old.DB.LogData(nil, pebble.Sync) })
	if err != nil {
		return fmt.Errorf("crash: %w", err)
	}
	w.note("node %d crashes and keeps %d bytes", n.index, kept)
	if kept > 0 {
		w.stats.Kept++
	}
	if old.Meta.Leader() == n.id() {
		w.stats.SequencerCrashes++
	}
	if len(old.Ranges.Leads()) > 0 {
		w.stats.LeaderCrashes++
		w.sightings.count(sequencerDiesWithLeader, n.peers != nil && old.Meta.Leader() == n.id())
	}
	n.life++ // nothing of the old life reaches a client
	for _, c := range w.clients {
		c.serverGone(n)
	}
	// The old node goes on for a moment on its old disk, which nobody reads.
	n.crashAfter = 0
	if err := n.close(); err != nil && !errors.Is(err, errCrash) && !isReadError(err) {
		return fmt.Errorf("close after a crash: %w", err)
	}
	n.disk.restore(image)
	n.disk.reads.happened.Store(false)
	if n.peers == nil {
		return n.start()
	}
	n.down = true
	for _, other := range slices.Concat(w.nodes, w.proxies) {
		if other != n {
			w.stream(n.index, other.index).breakWithin(noticed)
		}
	}
	w.time.after(down, func() {
		if err := n.start(); err != nil {
			w.failed(err)
		}
	})
	return nil
}

// maxDown is how long a node of several is down at most, soonBack what half of them are.
const (
	maxDown  = 4 * time.Second
	soonBack = 100 * time.Millisecond
)

// close stops a node's tasks and closes its store. It counts the return of a replica that no other node has.
func (n *simNode) close() error {
	if n.lostOnlyReplica() {
		n.w.onlyReplicaReturns++
	}
	n.tasks.stop()
	n.endTransfers()
	n.countWrites()
	n.core.Router.Stop()
	n.w.stats.Slept += int(n.core.Store.Stats().Unloads)
	n.w.stats.Balanced += int(n.core.Leaders.Moves())
	n.core.Store.Stop()
	n.core.Client.Stop()
	return n.core.Close()
}

// faulted restarts a node that stopped because of a planned fault.
func (n *simNode) faulted(err error) error {
	if err == nil || !n.crashed {
		return err
	}
	n.w.stats.CommitCrashes++
	return n.crash()
}

// lastPrefix is the highest first byte of the engine's keys (internal/durable).
const lastPrefix = 7

// compactEngine flushes and compacts the engine's rows of some first bytes, and the
// node may crash on the way.
func (n *simNode) compactEngine() error {
	w := n.w
	if n.behind() {
		return nil
	}
	from := 1 + w.rng.IntN(lastPrefix)
	to := from + 1 + w.rng.IntN(lastPrefix+1-from)
	if w.crashing() && w.rng.IntN(3) == 0 {
		n.disk.crashWithin(1 + w.rng.IntN(9))
	}
	w.stats.Compacted++
	if err := n.core.DB.Compact(context.Background(), []byte{byte(from)}, []byte{byte(to)}, false); err != nil {
		return err
	}
	if !n.disk.crashedWithin() {
		return nil
	}
	w.stats.CompactionCrashes++
	return n.crash()
}
