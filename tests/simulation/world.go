package simulation

import (
	"cmp"
	"errors"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"runtime/debug"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/tests/support/history"
)

// world is one simulated cluster.
type world struct {
	conditions conditions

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
	// auditor is nil in a world with a planted bug.
	auditor *auditor
	// moment numbers what happens, for the recorded history.
	moment int64
	// playing is set until the random phase ends. Work that the harness repeats stops then.
	playing bool
	// timed is set while a stage runs against its time limit.
	timed bool
	// preparing is set while a world gets ready for its random phase, without faults. cutShort ends that phase.
	preparing, cutShort bool
	// hushed is set while the tasks of a coda are sluggish.
	hushed bool
	// impatient is set while the routers' new timers are to fire at once.
	impatient bool
	// troubledUntil is when the last silence of a stream ends.
	troubledUntil time.Duration
	// lastAnswered is the highest revision that a client has been told.
	lastAnswered int64
	sightings    sightings
	// onlyReplicaReturns counts the restarts of nodes that had lost a range's only replica.
	onlyReplicaReturns int
	// deposal, straggler and outage are the current ones, or nil.
	deposal   *deposal
	straggler *straggler
	outage    *outage
	// stalledGroup is a range whose Raft messages are all lost, or 0.
	stalledGroup uint64
	// lastRequest is when a client last began one.
	lastRequest time.Duration
	// restsUntil is when the clients go on.
	restsUntil time.Duration
	// clients includes the crowd and the spare clients.
	clients, crowd, spareClients []*simClient
	// left counts the requests that clients did not wait for.
	left   int
	leases leases
	// authority is who may do what.
	authority authority
	// operator changes the members, nil if they are fixed.
	operator *operator
	// pods make the nodes, nil if the world does.
	pods *pods
	// mover gives the planner work, nil if nobody does.
	mover *mover
	// diverger and disasters are nil unless the options ask for them.
	diverger  *diverger
	disasters *disasters
	// rehearsals is nil unless the options ask for them.
	rehearsals *rehearsals
	// aimer is nil unless faults are aimed.
	aimer      *aimer
	keyChooser keyChooser
	// faultsSpent counts against the budget of faults.
	faultsSpent int
	// backups is nil unless the options ask for them.
	backups  *backups
	landlord *landlord
	keeper   *keeper
	// guest is nil unless a tenant moves.
	guest *guest
	// visitor is nil unless the options ask for partial cuts.
	visitor *visitor
	// filler is nil unless the options ask for fills.
	filler *filler
	// damager is nil unless derived state is damaged.
	damager *damager
	// slowWork is nil unless the world has that fault.
	slowWork *slowWork
	// slowLinks is nil except while a watcher must catch up.
	slowLinks *slowLinks
	// following is nil unless the cluster follows a source.
	following *following
	// merger merges ranges, nil if nobody does.
	merger *merger
	// sizer has the planner split and merge ranges, nil if it does not.
	sizer *sizer
	// snapshotPause is the time between two chunks of a range's snapshot.
	snapshotPause time.Duration
	// blockingReads counts remote reads by range, if it is not nil.
	blockingReads map[uint64]int

	run   history.Run
	stats Stats
	trace uint64
	fail  error
	// truthRead is set once the truth has every event.
	truthRead bool
}

func newWorld(opt Options) (*world, error) {
	w := &world{opt: opt, rng: rand.New(rand.NewPCG(opt.Seed, 0x68617773+opt.Variant)), promises: newPromises(), leases: newLeases(), authority: newAuthority()}
	w.playing = opt.Steps > 0
	w.opt.mix = cmp.Or(opt.mix, evenMix)
	w.keyChooser.w = w
	w.stats.Served = map[Pair]bool{}
	w.sightings = sightings{w: w, leaders: map[uint64]groupLeader{}}
	w.auditor = newAuditor(w)
	w.run.Leases = map[int64]bool{}
	w.net = newNetwork(opt.Network, w.rng, &w.time, func(from, to int, msg any) { w.nodes[to].receive(from, msg) })
	nodes := max(1, opt.Nodes)
	if opt.Pods > 0 {
		nodes, w.pods = 0, newPods(w)
	}
	for i := range nodes {
		n := &simNode{w: w, index: i, disk: newDisk(), clock: clock{&w.time, 1000}}
		if opt.Drift > 0 {
			n.clock.rate += int64(w.rng.IntN(2*opt.Drift+1) - opt.Drift)
		}
		w.nodes = append(w.nodes, n)
		if opt.FaultWeights[sluggishTasks] > 0 && w.rng.IntN(2) == 0 {
			w.stats.Pauses++
			n.sluggish = w.rng.Uint64()
		}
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
	if opt.MemberChanges+opt.Moves+opt.Pods > 0 || opt.LateFounder || opt.OutageLasts > 0 {
		w.operator = newOperator(w)
	}
	if opt.Diverge {
		w.diverger = newDiverger(w)
	}
	if opt.Disasters > 0 {
		w.disasters = newDisasters(w)
	}
	if opt.Rehearse {
		w.rehearsals = newRehearsals(w)
	}
	if opt.Backups {
		w.backups = newBackups(w)
	}
	if opt.Follow {
		w.following = newFollowing(w)
	}
	if opt.Moves > 0 {
		w.mover = newMover(w)
	}
	for _, n := range w.nodes {
		if err := n.start(); err != nil {
			return nil, err
		}
	}
	if opt.StoredVersion != 0 {
		w.upgradeSoon()
	}
	w.openStreams()
	if w.pods == nil {
		w.addProxies()
	}
	w.checker.calm = !opt.Faults && !opt.Outage && w.operator == nil && opt.Network.Lost+opt.Network.Broken == 0
	for i := range opt.Clients {
		w.clients = append(w.clients, newClient(w, i))
	}
	w.loadWritePath()
	w.loadBallast(0)
	if opt.Fills {
		w.filler = newFiller(w)
	}
	if opt.PartialCuts && opt.Answers > 0 {
		w.visitor = newVisitor(w)
	}
	if opt.DamageDerived {
		w.damager = newDamager(w)
	}
	if opt.FaultWeights[slowTasks] > 0 {
		w.slowWork = newSlowWork(w)
	}
	if opt.SharedStream {
		w.shareStream()
	}
	if opt.PrefixKeys > 0 {
		w.setPrefixQuota()
	}
	if opt.Tenants {
		w.landlord, w.keeper = newLandlord(w), newKeeper(w)
	}
	if opt.TenantMoves {
		w.guest = newGuest(w)
	}
	if opt.Aim {
		w.aimer = newAimer(w)
	}
	return w, nil
}

// replicas is how many nodes hold each range: the first ones.
func (w *world) replicas() int { return cmp.Or(w.opt.Replicas, w.opt.Nodes, 1) }

// keys is how many keys the clients use.
func (w *world) keys() int { return cmp.Or(w.opt.Keys, keyCount) }

// clustered reports whether the world has a network.
func (w *world) clustered() bool { return len(w.nodes) > 1 || w.operator != nil }

// pick draws a node that is not down; nil if all are.
func (w *world) pick() *simNode {
	if !w.clustered() {
		return w.nodes[0]
	}
	if len(w.nodes) == 0 { // no pod has data yet
		return nil
	}
	first := w.rng.IntN(len(w.nodes))
	for i := range w.nodes {
		if n := w.nodes[(first+i)%len(w.nodes)]; !n.down {
			return n
		}
	}
	return nil
}

// sequencer is the node whose sequencer serves, nil if none does. Of several it is the newest.
func (w *world) sequencer() (newest *simNode) {
	var epoch uint64
	for _, n := range w.nodes {
		if n.down {
			continue
		}
		if s := n.core.Placement.Stats(); s.Phase == "serving" && s.Epoch > epoch {
			newest, epoch = n, s.Epoch
		}
	}
	return newest
}

// failed ends the run with the first error that it is given, other than an injected one.
func (w *world) failed(err error) {
	if w.fail == nil && !isReadError(err) {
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

// noteAnswer adds a client's answer to the trace. Formatting it as text would take longer than serving it.
func (w *world) noteAnswer(client int, outcome history.Outcome, answer proto.Message) {
	encoded, err := proto.Marshal(answer)
	w.failedIf(err)
	w.note("client %d %d %s", client, outcome, encoded)
}

func (w *world) tick() int64 {
	w.moment++
	return w.moment
}

// step does one thing.
func (w *world) step() error {
	w.stats.Steps++
	w.aimer.strikeNow()
	w.conditions.check()
	w.following.observe()
	for _, n := range w.nodes {
		if n.core != nil && !n.down { // a crashed node may have applied what its disk has lost
			w.authority.saw(n.core.Auth.View())
		}
	}
	if w.clustered() {
		return w.survive(w.clusterStep())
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

// Simulate runs one seed. An error tells what went wrong, or what the history
// contradicts.
func Simulate(opt Options) (stats Stats, err error) {
	w, err := newWorld(opt)
	if err != nil {
		return Stats{}, err
	}
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("panic: %v\n%s", p, debug.Stack())
		}
		w.stats.Trace, w.stats.Virtual = w.trace, w.time.now
		w.stats.Frames, w.stats.FramesLost, w.stats.FramesRepeated = w.net.stats.sent, w.net.stats.lost, w.net.stats.repeated
		w.stats.FramesLate = w.net.stats.late
		w.stats.Cues = w.aimer.counts()
		stats = w.stats
	}()
	// A failed run is closed too. Its goroutines would keep the whole world in memory, and
	// collecting garbage would take most of the time of later tests.
	if err := errors.Join(w.play(), w.close()); err != nil {
		return stats, err
	}
	w.run.LeaseLives = w.leases.lives
	w.damager.excuse(w.run.Ops)
	ended, errs := history.CheckLeases(&w.run)
	w.stats.Ended = len(ended)
	return stats, errors.Join(append(errs, w.leases.check(ended))...)
}

// prepareWithin bounds each wait before the random phase.
const prepareWithin = 30 * time.Second

// prepare takes the world, without faults, to the state in which its random phase is to begin.
func (w *world) prepare() error {
	if !w.opt.WarmUp && !w.opt.Scatter && !w.opt.HotRange || !w.clustered() || w.pods != nil {
		return nil
	}
	faults := w.opt.Faults
	w.opt.Faults, w.preparing = false, true
	defer func() { w.opt.Faults, w.preparing = faults, false }()
	w.restsUntil = w.time.now + 2*prepareWithin
	err := w.stepUntil("the start", 2*prepareWithin, func() bool { return w.whole() && (!w.opt.Scatter || w.mover.scattered) })
	w.restsUntil = 0
	if err != nil {
		return err
	}
	if !w.opt.HotRange {
		return w.beginDegraded()
	}
	// A split by load needs seconds of steady writes under one leader. A world may be too slow for it.
	until := w.time.now + prepareWithin
	return w.stepUntil("a split by load", 2*prepareWithin, func() bool { return w.stats.LoadSplits > 0 || w.time.now >= until })
}

// maxStretch bounds how many times its Steps the random phase takes.
const maxStretch = 8

// play takes the world from its start to rest.
func (w *world) play() error {
	if err := w.pods.found(); err != nil {
		return err
	}
	if err := w.prepare(); err != nil {
		return err
	}
	if w.opt.script != nil {
		if err := w.opt.script(w); err != nil {
			return err
		}
	}
	if err := w.guest.play(); err != nil {
		return err
	}
	for i := 0; !w.cutShort && (i < w.opt.Steps || i < maxStretch*w.opt.Steps && w.stats.Answered < w.opt.Answers+w.filler.requests()); i++ {
		if i == maxStretch/2*w.opt.Steps { // the faults have left the clients too little time
			w.opt.Rare *= 8
		}
		if err := w.step(); err != nil {
			return err
		}
		if w.fail != nil {
			return w.fail
		}
	}
	w.visitor.leave()
	if w.playing = false; w.opt.Outage {
		if err := w.runOutage(); err != nil {
			return err
		}
	}
	if w.opt.attrition.any() {
		if err := w.runAttrition(); err != nil {
			return err
		}
	}
	if err := w.finish(); err != nil || !w.opt.attrition.rangeRecovery {
		return err
	}
	return w.runRescue()
}

func (w *world) close() error {
	w.pods.close()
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
