package node

import (
	"errors"
	"math"
	"sync/atomic"

	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/remote"
	"github.com/hawser-kv/hawser/proxy/router"
)

// Cluster is the ranges of all nodes as this node's proxy asks them, of which some, or
// all, have a replica here.
type Cluster struct {
	// Ranges are what the router asks.
	Ranges *remote.Ranges
	// Feeds follows the ranges that have no replica here.
	Feeds *remote.Feeds
	// history is what watchers read.
	history remote.History

	core *Core
	// newReplicas holds the compactor back.
	newReplicas *newReplicas
	// woke: missed has woken ranges since the last tick.
	woke atomic.Bool
}

// errNoConn is that of a node that has no way to others.
var errNoConn = errors.New("node: no connection to other nodes")

// newCluster returns the ranges of all nodes, over those of this one. Feeds is to be set
// when there is something that takes them.
func newCluster(c *Core) *Cluster {
	x := &Cluster{core: c, newReplicas: newReplicasOf(c)}
	x.Ranges = remote.New(remote.Config{
		ClusterID: c.ClusterID, NodeID: c.NodeID, Local: c.Ranges, Transfer: c.Ranges.Leaders.Transfer, Conn: x.conn,
		SilentAfter: c.cfg.electionTimeout(), ReplacedAfter: c.cfg.electionTimeout(),
		Descriptor: func(id uint64) *rangepb.RangeDescriptor {
			if d := x.directory(); d != nil {
				return d.ByID(id)
			}
			return nil
		},
		Lookup: func(key []byte) *rangepb.RangeDescriptor {
			if d := x.directory(); d != nil {
				return d.Lookup(key)
			}
			return nil
		},
	})
	here := history{host: c.Ranges, ranges: c.Ranges.History, missed: x.missed, lost: x.loseHistory}
	x.history.Here, x.history.HereEvents, x.history.HerePrevious = here, here.events, here.previous
	if c.peers != nil {
		x.history.LaterPause = c.peers.HistoryPause
	}
	return x
}

// hasOthers reports whether other nodes have a replica of a range, and are asked for it: in
// simulations each node asks itself.
func (x *Cluster) hasOthers(rangeID uint64) bool {
	if p := x.core.peers; p == nil || p.Ranges != nil || x.core.Router == nil || x.directory() == nil {
		return false
	}
	return x.Ranges.HasOthers(x.directory().ByID(rangeID))
}

// lose has a range whose replica here is damaged served by the other nodes that have it, and
// reports whether there are any.
func (x *Cluster) lose(d *rangepb.RangeDescriptor) bool {
	if !x.hasOthers(d.RangeId) {
		return false
	}
	x.core.log.Warn("local replica is corrupt; serving the range from other nodes", zap.Uint64("range", d.RangeId))
	x.Ranges.Lose(d.RangeId)
	x.Feeds.Lost(d)
	return true
}

// damagedBehind returns the damaged range that has applied least of what others have, and up
// to which revision: the frontier does not tell, for it follows the other nodes. Without such
// a range the revision is the largest there is.
func (x *Cluster) damagedBehind() (id uint64, applied int64) {
	c := x.core
	applied = math.MaxInt64
	ids, _ := c.Ranges.Damaged.List()
	if len(ids) == 0 || c.Router == nil || c.Router.Directory() == nil {
		return 0, applied
	}
	dir := c.Router.Directory()
	for _, one := range ids {
		d := c.Ranges.Readers.Descriptor(one)
		if d == nil {
			d = dir.ByID(one)
		}
		if d == nil {
			continue
		}
		resolved, _ := c.Ranges.Readers.Resolved(one)
		// It may have been split since.
		for _, p := range dir.Pieces([]mvcc.Access{{Start: d.Start, End: d.Span().End}}) {
			if resolved < applied && c.Watch.Taken(p.Span()) > resolved {
				id, applied = one, resolved
			}
		}
	}
	return id, applied
}

// loseHistory has watchers that are behind served by other nodes, if there are any: the
// revision index of this one is damaged.
func (x *Cluster) loseHistory(err error) bool {
	if p := x.core.peers; p != nil && p.Ranges != nil || !x.Ranges.Replicated() {
		return false
	}
	if x.history.Lose() {
		x.core.damagedOutside("the revision index; watch history is read from other nodes", err)
	}
	return true
}

func (x *Cluster) directory() *router.Directory { return x.core.Router.Directory() }

// installing holds the compactor back for a snapshot: see host.SnapshotConfig.Installing.
func (x *Cluster) installing(rangeID uint64) (done func()) {
	done = x.newReplicas.install(rangeID)
	x.core.Compactor.AwaitStep()
	return done
}

// follow has watch take the feeds of ranges without a replica here.
func (x *Cluster) follow(watch remote.Watch) {
	x.Feeds = remote.NewFeeds(x.Ranges, watch, x.core.log)
	x.history.Feeds = x.Feeds
}

// conn returns the connection to another node.
func (x *Cluster) conn(nodeID uint64) (grpc.ClientConnInterface, error) {
	if p := x.core.peers; p != nil && p.Conn != nil {
		return p.Conn(nodeID)
	}
	return nil, errNoConn
}

// asked is what the router asks: Ranges, but for simulations.
func (x *Cluster) asked() router.Ranges {
	if p := x.core.peers; p != nil && p.Ranges != nil {
		return p.Ranges(x.core.Ranges)
	}
	return x.Ranges
}

// eventsComplete is up to where the history of all nodes has the events of deletions.
func (x *Cluster) eventsComplete(start, end []byte, after int64) int64 {
	return min(x.core.MVCC.EventsComplete(start, end, after), x.Feeds.EventsComplete(start, end, after))
}

// cut takes a cut before the router does.
func (x *Cluster) cut(c *placementpb.Cut) { x.Ranges.Cut(c) }

// nudge has a range that keeps the frontier back look after itself. If it has no replica
// here, its feed comes from another one from then on.
func (x *Cluster) nudge(id uint64) {
	if p := x.core.peers; p != nil && p.Ranges != nil {
		p.Ranges(x.core.Ranges).Nudge(id)
		return
	}
	x.Ranges.Nudge(id)
	x.Feeds.Move(id)
}

// missed has the ranges of spans look after themselves whose replica here lacks keys, or has
// not begun: while all others sleep nobody sends this node what it missed when it was down.
func (x *Cluster) missed(spans []rangepb.Span) {
	dir := x.directory()
	if dir == nil || x.woke.Swap(true) {
		return
	}
	have := func(s rangepb.Span) bool { return x.core.Ranges.Readers.Have([]rangepb.Span{s}) }
	for _, id := range lacking(dir, spans, have, x.core.Ranges.Damaged.Has) {
		x.nudge(id)
	}
}

// missedAtOnce bounds the ranges that missed wakes in a tick: the others follow when these
// are here.
const missedAtOnce = 16

// lacking returns the first ranges of spans that this node does not have, but for those
// whose replica is damaged: it stays so.
func lacking(dir *router.Directory, spans []rangepb.Span, have func(rangepb.Span) bool, damaged func(id uint64) bool) (ids []uint64) {
	touched := make([]mvcc.Access, len(spans))
	for i, s := range spans {
		touched[i] = mvcc.Access{Start: s.Start, End: s.End}
	}
	for _, p := range dir.Pieces(touched) {
		if len(ids) < missedAtOnce && !have(p.Span()) && !damaged(p.RangeID) {
			ids = append(ids, p.RangeID)
		}
	}
	return ids
}
