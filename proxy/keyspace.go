package proxy

import (
	"cmp"
	"runtime"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/internal/capacity/monitor"
	"github.com/hawser-kv/hawser/internal/capacity/workbudget"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/proxy/remote"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/watch"
)

// KeyspaceConfig configures a Keyspace. NewKeyspace fills in how its parts reach each other.
type KeyspaceConfig struct {
	// Ranges says how nodes are reached. Descriptor, Lookup and After are filled in.
	Ranges remote.Config
	// Router has the way to the sequencer, and the clock. Ranges, Peers and Frontier are filled in.
	Router router.Config
	// Admission may lack its clock and its cores.
	Admission admission.Config
	// Watch has the limits of watchers. History, EventsComplete, DemandChanged and Opened are filled in.
	Watch watch.Config
	// History has the readers of this node's history. Feeds is filled in. nil: there are none.
	History *remote.History
	// Deletions are this node's large deletions. nil: the node stores nothing.
	Deletions Deletions
	// Damaged reports whether this node's replica of a range has stopped. May be nil.
	Damaged func(rangeID uint64) bool
	// PaceCuts tells the sequencer whether this node can wait for its cuts, and reports whether
	// the sequencer understands that. nil: cuts are always prompt.
	PaceCuts func(relaxed bool) (sent bool)
	// ScopeCuts tells the sequencer which ranges this node needs in its cuts. It is first called while
	// CanScopeCuts is true. Without them, cuts are always whole.
	ScopeCuts    func(*placementpb.CutScope)
	CanScopeCuts func() bool
	// Follow returns the node's copy of the follow state. May be nil.
	Follow func() *placementpb.FollowState
	// WrapRanges lets a test come between the router and the ranges. May be nil.
	WrapRanges func(router.Ranges) router.Ranges
	// Logger may be nil.
	Logger *zap.Logger
}

// Deletions are the deletions of spans that a node has not written out yet: mvcc.Store.
type Deletions interface {
	PendingSpans() int
	EventsComplete(start, end []byte, after int64) int64
}

// Keyspace is all keys of the cluster as one proxy serves them, wherever their replicas are:
// everything below the gRPC services. Servers, proxies without data and the simulation all use
// it. It follows ranges and members through Cut, and takes time through Tick and Router.After.
type Keyspace struct {
	Admission *admission.Controller
	Router    *router.Router
	Ranges    *remote.Ranges
	Feeds     *remote.Feeds
	History   *remote.History
	Frontier  *watch.Frontier
	Watch     *watch.Service

	nodeID  uint64
	damaged func(rangeID uint64) bool
	follow  func() *placementpb.FollowState
	// ticks counts the calls of Tick.
	ticks int
	pace  cutPace
	scope cutScope
}

// releaseTimeouts is the number of election timeouts between two searches for feeds that no
// watcher needs. A client that reconnects meanwhile finds its feeds running.
const releaseTimeouts = 2

// NewKeyspace returns a keyspace that serves from the first cut on. The caller starts and stops
// Watch, stops Router and closes Ranges.
func NewKeyspace(cfg KeyspaceConfig) *Keyspace {
	k := &Keyspace{History: cfg.History, Frontier: watch.NewFrontier(), nodeID: cfg.Ranges.NodeID, damaged: cfg.Damaged, follow: cfg.Follow}
	if k.History == nil {
		k.History = &remote.History{}
	}
	cfg.Ranges.Descriptor, cfg.Ranges.Lookup, cfg.Ranges.After = k.Descriptor, k.lookup, cfg.Router.After
	k.Ranges = remote.New(cfg.Ranges)

	cfg.Watch.History, cfg.Watch.Logger = k.History, cfg.Logger
	cfg.Watch.EventsComplete = func(start, end []byte, after int64) int64 {
		complete := k.Feeds.EventsComplete(start, end, after)
		if cfg.Deletions != nil {
			complete = min(complete, cfg.Deletions.EventsComplete(start, end, after))
		}
		return complete
	}
	cfg.Watch.DemandChanged = func(ids []uint64) {
		k.Feeds.DemandChanged(ids)
		k.scope.widenSoon()
	}
	k.scope.frontier, k.scope.possible, k.scope.send = k.Frontier, cfg.CanScopeCuts, cfg.ScopeCuts
	k.scope.after = cfg.Router.After
	k.pace.send, cfg.Watch.Opened = cfg.PaceCuts, k.pace.need
	k.Watch = watch.NewService(k.Frontier, cfg.Watch)
	k.Feeds = remote.NewFeeds(k.Ranges, k.Watch, cfg.Logger)
	k.History.Feeds, k.Feeds.Wanted = k.Feeds, k.Frontier.Follows
	k.Feeds.Previous = k.Watch.PreviousDemand()
	k.Frontier.OnDemand(k.Ranges.IsRemote)

	cfg.Router.Ranges, cfg.Router.Peers, cfg.Router.Frontier = k.Ranges, k.Ranges, routerFrontier{k.Frontier, k.Ranges, &k.pace, k, cfg.Deletions}
	if cfg.WrapRanges != nil {
		cfg.Router.Ranges = cfg.WrapRanges(k.Ranges)
	}
	k.Router = router.New(cfg.Router)
	k.Admission = newAdmission(cfg.Admission, k.Router.HasRoomFor)
	return k
}

// newAdmission returns a controller, by default on the system's clock and processors. hasRoom is Router.HasRoomFor.
func newAdmission(cfg admission.Config, hasRoom func(bytes int64, urgent bool) bool) *admission.Controller {
	if cfg.Now == nil {
		start := time.Now()
		cfg.Now, cfg.After = func() time.Duration { return time.Since(start) }, background.System{}.After
	}
	cfg.Cores = cmp.Or(cfg.Cores, runtime.GOMAXPROCS(0))
	if cfg.Congested == nil {
		cfg.Congested = func() bool { return false }
	}
	if cfg.Background == nil {
		cfg.Background = workbudget.New(cfg.Now, new(monitor.Monitor), float64(max(cfg.Cores, 2)))
	}
	return admission.New(cfg, hasRoom)
}

// Descriptor returns the newest known descriptor of a range, or nil.
func (k *Keyspace) Descriptor(rangeID uint64) *rangepb.RangeDescriptor {
	if d := k.Router.Directory(); d != nil {
		return d.ByID(rangeID)
	}
	return nil
}

func (k *Keyspace) lookup(key []byte) *rangepb.RangeDescriptor {
	if d := k.Router.Directory(); d != nil {
		return d.Lookup(key)
	}
	return nil
}

// Cut takes the next cut of the sequencer. An error means that its ranges do not tile the
// keyspace, and the proxy must stop.
func (k *Keyspace) Cut(c *placementpb.Cut) error {
	if c.First {
		k.pace.newSession()
	}
	k.Ranges.Cut(c) // before the router sends requests to new ranges
	if err := k.Router.Cut(c); err != nil {
		return err
	}
	if c.Nodes != nil && c.Nodes.Get(k.nodeID).GetRole().Leaving() {
		k.Router.Delegated().Drain(func() {}) // others stop listening to it once it is removed
	}
	k.Watch.Cut(c)
	k.Feeds.Cut(c)
	if len(c.Descriptors) > 0 {
		k.scope.widenSoon()
	}
	return nil
}

// Tick passes one heartbeat interval. It nudges the ranges that have held the frontier back for
// patience ticks, and returns them.
func (k *Keyspace) Tick(patience int) (nudged []uint64) {
	k.Feeds.Tick(patience)
	k.pace.tick(k.Watch.Stats().Streams > 0, patience)
	k.scope.tick(patience)
	if k.ticks++; k.ticks%(releaseTimeouts*patience) == 0 {
		k.Watch.Release(k.Feeds.HasPending)
	}
	for _, id := range k.Frontier.Tick(patience) {
		if k.damaged != nil && k.damaged(id) && k.Ranges.IsHere(id) {
			continue // no other node has it, so nothing would come of it
		}
		k.Nudge(id)
		k.Feeds.CheckLag(id, k.Frontier.Awaited(id))
		nudged = append(nudged, id)
	}
	return nudged
}

// Nudge asks a range that lags to look after itself. A remote feed of it moves to another replica.
func (k *Keyspace) Nudge(rangeID uint64) {
	k.Ranges.Nudge(rangeID)
	k.Feeds.Move(rangeID)
}

// routerFrontier implements router.Frontier.
type routerFrontier struct {
	*watch.Frontier
	ranges    *remote.Ranges
	pace      *cutPace
	keyspace  *Keyspace
	deletions Deletions
}

// PendingSpans implements router.Frontier.
func (f routerFrontier) PendingSpans() int {
	n := f.keyspace.Feeds.PendingSpans()
	if f.deletions != nil {
		n += f.deletions.PendingSpans()
	}
	return n
}

// DeletingSpan implements router.Frontier.
func (f routerFrontier) DeletingSpan(span rangepb.Span) { f.keyspace.Watch.Follow(span) }

// Revision implements router.Frontier.
func (f routerFrontier) Revision() (rev, compacted int64) {
	f.pace.need()
	return f.Frontier.Revision()
}

// Confirm implements router.Frontier.
func (f routerFrontier) Confirm(rev int64, pieces []rangepb.Piece) (int64, error) {
	err := f.ranges.ResolvedAll(pieces, func(rangeID uint64, resolved int64) { rev = min(rev, f.CompleteAt(rangeID, resolved)) })
	if err != nil {
		return 0, err
	}
	return rev, nil
}

// Advance asks the replicas of pieces outside the scope of the cuts, for a read without a sequencer.
// It returns rev, or a later revision with the pieces set to it.
func (f routerFrontier) Advance(rev int64, pieces []rangepb.Piece) (int64, error) {
	if !slices.ContainsFunc(pieces, func(p rangepb.Piece) bool { return f.Outdated(p.Start, p.End) }) {
		return rev, nil
	}
	newest, _ := f.Frontier.Revision()
	asked := slices.Clone(pieces)
	later, err := f.Confirm(newest, asked)
	for _, p := range asked {
		if p.Resolve == 0 { // a local replica
			later = min(later, f.Frontier.Complete(p.Start, p.End))
		}
	}
	if err != nil || later <= rev {
		return rev, err
	}
	copy(pieces, asked)
	return later, nil
}

// Complete implements router.Frontier. Outside the scope of the cuts, the frontier may be seconds
// old. The router is then told of a newer revision, so it tries the sequencer first.
func (f routerFrontier) Complete(start, end []byte) (rev, compacted int64, ok bool) {
	newest, compacted := f.Revision()
	f.keyspace.scope.needWhole()
	if f.Outdated(start, end) {
		f.keyspace.Router.Saw(newest)
		f.keyspace.scope.widenSoon()
	}
	rev = f.Frontier.Complete(start, end)
	return rev, compacted, rev > 0
}
