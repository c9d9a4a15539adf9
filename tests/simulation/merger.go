package simulation

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// merger asks for merges of random neighbours, and lets nodes miss them.
type merger struct {
	w *world
	// removed are the ranges that some cut has removed.
	removed map[uint64]bool
	// lagsUntil is when a node hears of a range again.
	lagsUntil map[[2]uint64]time.Duration
	// reported are the ranges that each node has reported.
	reported map[[2]uint64]bool
	// paired is the span under which a lease was first used in a range (LeasePairByRangeID).
	paired map[[2]uint64]rangepb.Span
}

func newMerger(w *world) *merger {
	return &merger{
		w: w, removed: map[uint64]bool{}, lagsUntil: map[[2]uint64]time.Duration{},
		reported: map[[2]uint64]bool{}, paired: map[[2]uint64]rangepb.Span{},
	}
}

// ask requests the merge of two random neighbours, and does not wait for it.
func (g *merger) ask() {
	n := g.w.pick()
	if n == nil || n.core.Router.Directory() == nil {
		return
	}
	all := n.core.Router.Directory().All()
	g.askAround(n, all[g.w.rng.IntN(len(all))])
}

// askAround has a member request the merge of a range of its directory with a neighbour.
func (g *merger) askAround(n *simNode, d *rangepb.RangeDescriptor) {
	all := n.core.Router.Directory().All()
	if len(all) < 2 {
		return
	}
	left := slices.IndexFunc(all, func(other *rangepb.RangeDescriptor) bool { return other.RangeId == d.RangeId }) - g.w.rng.IntN(2)
	left = min(max(left, 0), len(all)-2)
	g.w.sizer.mergeRequested(all[left+1].RangeId, all[left+1].Start)
	n.askMerge(all[left].RangeId, all[left+1].RangeId)
}

func (n *simNode) askMerge(left, right uint64) {
	answered := n.asks()
	n.core.Client.Placement(&placementpb.PlacementRequest{
		Action: placementpb.PlacementRequest_ACTION_MERGE, RangeId: left, RightRangeId: right, Permit: placementpb.Unchecked,
	}, func(*placementpb.PlacementResult, error) { answered() })
}

// heard sees a message from the sequencer before the node does.
func (g *merger) heard(n *simNode, m *placementpb.FromSequencer) {
	if g == nil {
		return
	}
	if poll := m.GetMergePoll(); poll != nil {
		g.lag(n, poll.RangeId)
		g.corruptPoll(n, m)
	}
	for _, id := range m.GetCut().GetRemoved() {
		if !g.removed[id] {
			g.removed[id] = true
			g.w.stats.Merges++
			g.w.sizer.merged(id)
		}
		g.eraseEarly(n, id)
		g.widenChunk(n, m.GetCut(), id)
	}
}

// said sees a message to the sequencer, and returns the one to send.
func (g *merger) said(n *simNode, m *placementpb.ToSequencer) *placementpb.ToSequencer {
	if g == nil {
		return m
	}
	if r := m.GetMergeReport(); r != nil {
		g.reported[[2]uint64{n.id(), r.RangeId}] = true
	}
	if g.w.opt.Plant == LeasePairByRangeID && len(m.GetGrant().GetLeases()) > 0 {
		m = proto.CloneOf(m)
		g.hidePairs(n, m.GetGrant())
	}
	return m
}

// corruptPoll answers a poll without the replica: for one of the nodes (MergedOnMajority), or on
// the strength of an earlier report (OldReportCounted).
func (g *merger) corruptPoll(n *simNode, m *placementpb.FromSequencer) {
	plant, p := g.w.opt.Plant, m.GetMergePoll()
	if plant == MergedOnMajority && n.index == 2 || plant == OldReportCounted && g.reported[[2]uint64{n.id(), p.RangeId}] {
		n.after(0, func() {
			n.core.Client.Send(&placementpb.ToSequencer{Session: m.Session, Body: &placementpb.ToSequencer_MergeReport{MergeReport: p}})
		})
	}
}

// eraseEarly erases a replica as soon as its range has left the directory (RightErasedEarly).
func (g *merger) eraseEarly(n *simNode, id uint64) {
	if d := n.core.Ranges.Readers.Descriptor(id); d != nil && g.w.opt.Plant == RightErasedEarly {
		n.after(0, func() { n.core.Ranges.Snapshots.RemoveReplica(id, math.MaxUint64-1, d.Start, d.Epoch, func(error) {}) })
	}
}

// hidePairs keeps the sequencer from recording a lease again for a range that has grown
// (LeasePairByRangeID). It leaves alone the leases that the sequencer might refuse.
func (g *merger) hidePairs(n *simNode, q *placementpb.GrantRequest) {
	d := n.core.Ranges.Readers.Descriptor(q.RangeId)
	leases, writes := q.Leases, q.LeaseWrites
	q.Leases, q.LeaseWrites = nil, nil
	for i, id := range leases {
		at := [2]uint64{uint64(id), q.RangeId}
		span, known := g.paired[at]
		if !known && d != nil {
			g.paired[at] = d.Span()
		}
		if !known || d == nil || span.Covers(d.Span()) || !g.w.livesFor(id, 500*time.Millisecond) {
			q.Leases, q.LeaseWrites = append(q.Leases, id), append(q.LeaseWrites, writes[i])
		}
	}
}

func (w *world) livesFor(lease int64, d time.Duration) bool {
	for _, l := range w.leases.known {
		if l.id == lease {
			return !l.over && !l.revoked && l.until > w.time.now+d
		}
	}
	return false
}

// widenChunk extends the left range's empty chunk up to the merge over the keys of the right
// range, on a node that follows both by feed (WideMergeChunk).
func (g *merger) widenChunk(n *simNode, cut *placementpb.Cut, id uint64) {
	right := n.core.Keyspace.Descriptor(id)
	if g.w.opt.Plant != WideMergeChunk || right == nil || right.ReplicaOn(n.id()) != nil {
		return
	}
	n.core.Watch.Applied(rangepb.FeedChunk{Span: right.Span(), After: n.core.Watch.Taken(right.Span()), UpTo: cut.Revision}, nil)
}

// lag sometimes keeps a range's Raft messages and feed from a node, beginning at a merge poll.
// The sequencer still hears that node. Other faults rarely hit that moment.
func (g *merger) lag(n *simNode, id uint64) {
	w := g.w
	if !w.opt.Faults && !w.opt.Plant.ofMerges() || w.rng.IntN(lagOdds) > 0 {
		return
	}
	if w.rng.IntN(2) == 0 {
		n = w.nodes[w.rng.IntN(len(w.nodes))]
	}
	w.stats.Pauses++
	g.lagsUntil[[2]uint64{n.id(), id}] = w.time.now + w.faultTime(maxLag)
}

const (
	lagOdds = 6
	maxLag  = 3 * time.Second
)

// withholds reports whether a message about a range is lost on its way to a node.
func (g *merger) withholds(n *simNode, id uint64) bool {
	return g != nil && g.w.time.now < g.lagsUntil[[2]uint64{n.id(), id}]
}

// finish waits until the replicas of each node are those of the directory. Only a range that a
// node lacks is nudged: a replica that was merged away must go by itself.
func (g *merger) finish() error {
	if g == nil {
		return nil
	}
	var differs error
	if err := g.w.quiesce(func() bool { differs = g.checkReplicas(); return differs == nil }); err != nil {
		return fmt.Errorf("%w: %w", differs, err)
	}
	return nil
}

func (g *merger) checkReplicas() error {
	for _, n := range g.w.remaining() {
		dir, readers := n.core.Router.Directory(), n.core.Ranges.Readers
		for _, d := range dir.All() {
			if d.ReplicaOn(n.id()) != nil && readers.Known(d.RangeId) == nil {
				n.core.Keyspace.Ranges.Nudge(d.RangeId)
				return fmt.Errorf("node %d lacks %v", n.index, d)
			}
		}
		for _, id := range slices.Sorted(maps.Keys(readers.Spans())) {
			if local := readers.Known(id); local.Epoch != dir.ByID(id).GetEpoch() {
				return fmt.Errorf("node %d has %v, the directory has %v", n.index, local, dir.ByID(id))
			}
		}
	}
	return nil
}
