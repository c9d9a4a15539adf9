// Package keyspace assembles all keys of the cluster as one server reaches them: the router, admission, the ways to the
// ranges, their feeds and the watch hub. It passes the sequencer's cuts to these, and chooses the pace and the scope of
// the cuts. It also pins versions and reads changes for snapshots and backups (export.go).
//
// It must never own data or know gRPC's services, so that the simulation runs it as a server does.
package keyspace

import (
	"math"
	"slices"
	"sync/atomic"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/proxy/remote"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/proxy/watch"
)

// Config configures a Keyspace. New fills in how its parts reach each other. All but WrapRanges is required.
type Config struct {
	// Ranges says how nodes are reached. Descriptor, Lookup and After are filled in.
	Ranges remote.Config
	// Router has the way to the sequencer, and the clock. Ranges, Peers, Frontier, ReadLatest and NewHashSorter are filled in.
	Router    router.Config
	Admission admission.Config
	// Watch has the limits of watchers. History, EventsComplete, DemandChanged and Opened are filled in.
	Watch watch.Config
	// History has the readers of this node's history. Feeds is filled in.
	History *remote.History
	Local   LocalData
	// PaceCuts tells the sequencer whether this node can wait for its cuts. It reports false if that is too early.
	PaceCuts func(relaxed bool) (sent bool)
	// ScopeCuts tells the sequencer which ranges this node needs in its cuts. It is first called while
	// CanScopeCuts is true.
	ScopeCuts    func(*placementpb.CutScope)
	CanScopeCuts func() bool
	// Follow returns the node's copy of the follow state.
	Follow func() *placementpb.FollowState
	// WrapRanges lets a test come between the router and the ranges.
	WrapRanges func(router.Ranges) router.Ranges
	Logger     *zap.Logger
}

// LocalData is what a keyspace needs of its node's own data, besides the replicas.
type LocalData interface {
	// PendingSpans and EventsComplete concern the deletions of spans that are not written out yet: see mvcc.Store.
	PendingSpans() int
	EventsComplete(start, end []byte, after int64) int64
	// Damaged reports whether the replica of a range has stopped.
	Damaged(rangeID uint64) bool
	// ReadLatest and NewSorter are those of router.Config.
	ReadLatest(pieces []rangepb.Piece, read func(*mvcc.Latest) error) error
	NewSorter() mvcc.Sorter
}

// NoData is the LocalData of a server without a disk.
type NoData struct{}

func (NoData) PendingSpans() int                         { return 0 }
func (NoData) EventsComplete(_, _ []byte, _ int64) int64 { return math.MaxInt64 }
func (NoData) Damaged(uint64) bool                       { return false }
func (NoData) NewSorter() mvcc.Sorter                    { return nil }

func (NoData) ReadLatest([]rangepb.Piece, func(*mvcc.Latest) error) error {
	return &rangepb.Error{Kind: rangepb.Unresolved}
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
	Watch     *watch.Hub

	nodeID      uint64
	local       LocalData
	followState func() *placementpb.FollowState
	// recoveries are those of the newest cut, or nil.
	recoveries atomic.Pointer[placementpb.Recoveries]
	// ticks counts the calls of Tick.
	ticks int
	pace  cutPace
	scope cutScope
}

// releaseTimeouts is the number of election timeouts between two searches for feeds that no
// watcher needs. A client that reconnects meanwhile finds its feeds running.
const releaseTimeouts = 2

// New returns a keyspace that serves from the first cut on. The caller starts and stops
// Watch, stops Router and closes Ranges.
func New(cfg Config) *Keyspace {
	k := &Keyspace{History: cfg.History, Frontier: watch.NewFrontier(), nodeID: cfg.Ranges.NodeID, local: cfg.Local, followState: cfg.Follow}
	cfg.Ranges.Descriptor, cfg.Ranges.Lookup, cfg.Ranges.After = k.Descriptor, k.lookup, cfg.Router.After
	k.Ranges = remote.New(cfg.Ranges)

	cfg.Watch.History, cfg.Watch.Logger = k.History, cfg.Logger
	cfg.Watch.EventsComplete = func(start, end []byte, after int64) int64 {
		return min(k.Feeds.EventsComplete(start, end, after), k.local.EventsComplete(start, end, after))
	}
	cfg.Watch.DemandChanged = func(ids []uint64) {
		k.Feeds.DemandChanged(ids)
		k.scope.widenSoon()
	}
	k.scope.frontier, k.scope.possible, k.scope.send = k.Frontier, cfg.CanScopeCuts, cfg.ScopeCuts
	k.scope.after = cfg.Router.After
	k.pace.send, cfg.Watch.Opened = cfg.PaceCuts, k.pace.need
	k.Watch = watch.NewHub(k.Frontier, cfg.Watch)
	k.Feeds = remote.NewFeeds(k.Ranges, k.Watch, k.Frontier.Follows, cfg.Logger)
	k.History.Feeds = k.Feeds
	k.Frontier.OnDemand(k.Ranges.IsRemote)

	cfg.Router.Ranges, cfg.Router.Peers, cfg.Router.Frontier = k.Ranges, k.Ranges, routerFrontier{k.Frontier, k}
	cfg.Router.ReadLatest, cfg.Router.NewHashSorter = k.local.ReadLatest, k.local.NewSorter
	if cfg.WrapRanges != nil {
		cfg.Router.Ranges = cfg.WrapRanges(k.Ranges)
	}
	k.Router = router.New(cfg.Router)
	k.Admission = admission.New(cfg.Admission, k.Router.HasRoomFor)
	return k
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
	if c.Recoveries != nil {
		k.recoveries.Store(c.Recoveries)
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
	stats := k.Watch.Stats()
	k.pace.tick(stats.Streams > stats.Stopped, patience)
	k.scope.tick(patience)
	if k.ticks++; k.ticks%(releaseTimeouts*patience) == 0 {
		k.Watch.Release(k.Feeds.HasPending)
	}
	if k.ticks%patience == 0 {
		k.Watch.RecallUnread()
	}
	for _, id := range k.Frontier.Tick(patience) {
		if k.local.Damaged(id) && k.Ranges.IsHere(id) {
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
	keyspace *Keyspace
}

// PendingSpans implements router.Frontier.
func (f routerFrontier) PendingSpans() int {
	return f.keyspace.Feeds.PendingSpans() + f.keyspace.local.PendingSpans()
}

// DeletingSpan implements router.Frontier.
func (f routerFrontier) DeletingSpan(span rangepb.Span) { f.keyspace.Watch.Follow(span) }

// Revision implements router.Frontier.
func (f routerFrontier) Revision() (rev, compacted int64) {
	f.keyspace.pace.need()
	return f.Frontier.Revision()
}

// Confirm implements router.Frontier.
func (f routerFrontier) Confirm(rev int64, pieces []rangepb.Piece) (int64, error) {
	err := f.keyspace.Ranges.ResolvedAll(pieces, func(rangeID uint64, resolved int64) { rev = min(rev, f.CompleteAt(rangeID, resolved)) })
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
