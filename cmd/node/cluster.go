package node

import (
	"sync/atomic"

	"github.com/hawser-kv/hawser/backup/scratch"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/proxy/remote"
	"github.com/hawser-kv/hawser/proxy/router"
)

// Cluster is the ranges of all nodes as this node's proxy asks them, of which some, or
// all, have a replica here.
type Cluster struct {
	*proxy.Keyspace
	// history is what watchers read.
	history remote.History

	core *Core
	// woke: missed has woken ranges since the last tick.
	woke atomic.Bool
}

// newCluster returns the ranges of all nodes, over those of this one.
func newCluster(c *Core) (_ *Cluster, err error) {
	x := &Cluster{core: c}
	here := history{host: c.Ranges, ranges: c.Ranges.History, missed: x.missed, lost: x.loseHistory}
	x.history.Here, x.history.HereEvents, x.history.HerePrevious = here, here.events, here.previous
	newSorter := func() mvcc.Sorter { return scratch.NewSorter(c.scratch.forWork(), scratch.DefaultSortBytes) }
	c.cfg.Router.NewHashSorter = newSorter
	c.MVCC.CompactionHashes.NewSorter = newSorter
	c.cfg.Router.ReadLatest = func(pieces []rangepb.Piece, read func(mvcc.View) error) error {
		return c.Ranges.Readers.Steady(pieces, func() error { return read(c.MVCC.Latest()) }, nil)
	}
	err = c.openKeyspace(proxy.KeyspaceConfig{
		Ranges: remote.Config{
			Local: c.Ranges, Transfer: c.Ranges.Leaders.Transfer, Deposit: c.Deposits.Submit,
			ReplacedAfter: c.cfg.electionTimeout(), RetryReads: c.Ranges.Readers.Expire,
		},
		Admission: c.cfg.Requests, History: &x.history, Deletions: c.MVCC, Damaged: c.Ranges.Damaged.Has,
	})
	x.Keyspace = c.Keyspace
	return x, err
}

// hasOthers reports whether other nodes have a replica of a range.
func (x *Cluster) hasOthers(rangeID uint64) bool { return x.Ranges.HasOthers(x.Descriptor(rangeID)) }

// loseHistory has watchers that are behind served by other nodes, if there are any: the
// revision index of this one is damaged.
func (x *Cluster) loseHistory(err error) bool {
	if !x.Ranges.Replicated() {
		x.core.Integrity.Index.Suspect()
		return false
	}
	if x.history.Lose() {
		x.core.Integrity.IndexLost(err)
	}
	return true
}

// useIndex is integrity.Config.UseIndex.
func (x *Cluster) useIndex(usable bool) {
	if !usable {
		x.history.Lose()
		return
	}
	x.history.Regain()
	x.core.Compactor.Kick() // the new index has rows below the GC threshold
}

func (x *Cluster) directory() *router.Directory { return x.core.Router.Directory() }

// missed has the ranges of spans look after themselves whose replica here lacks keys, or has
// not begun: while all others sleep nobody sends this node what it missed when it was down.
func (x *Cluster) missed(spans []rangepb.Span) {
	dir := x.directory()
	if dir == nil || x.woke.Swap(true) {
		return
	}
	have := func(s rangepb.Span) bool { return x.core.Ranges.Readers.Have([]rangepb.Span{s}) }
	for _, id := range lacking(dir, spans, have, x.core.Ranges.Damaged.Has) {
		x.Nudge(id)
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
