// Package leaders transfers the leadership of ranges: for the planner's moves, to the members that rules prefer,
// from a node that is unfit to lead, and before a stop. It also detects a stalled disk, and surveys the members' loads.
// It never moves a replica, and a transfer that fails is only tried again.
package leaders

import (
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Local is the ranges that this node leads.
type Local interface {
	// Transfer moves the leadership of one range to another node.
	Transfer(rangeID, to uint64, done func(error))
	// Leave transfers all of them, and reports how many found no transferee.
	Leave(t *background.Task) (kept int)
	// Leaving reports whether Leave has been called.
	Leaving() bool
}

// Balancer moves leaders on behalf of one node, once it is started. It is safe for concurrent use.
type Balancer struct {
	NodeID          uint64
	Plan            planner.Config
	ElectionTimeout time.Duration
	Survey          Survey
	Local           Local
	// Transfer moves the leadership of a range from any node.
	Transfer func(rangeID, to uint64, done func(error)) (cancel func())
	// Leads returns the ranges that this node leads.
	Leads func() []*placementpb.LedRange
	// Descriptor returns the descriptor of a range, or nil if it is unknown.
	Descriptor func(rangeID uint64) *rangepb.RangeDescriptor
	// Members returns the members, with their labels and the rules.
	Members func() *placementpb.NodeList
	// Sequencer returns the id of the sequencer's node.
	Sequencer func() uint64
	// MetaVoters returns the nodes that vote in the meta group.
	MetaVoters func() []uint64
	// TransferSequencer moves the sequencer, if it is here, to a node, or for 0 to any other.
	TransferSequencer func(to uint64, done func(error))
	// Unfit reports whether the node should not lead, because it would reject requests that
	// others can serve or keep them waiting.
	Unfit  func() bool
	Logger *zap.Logger

	// takers holds the last survey while this node is unfit to lead. It is nil until the nodes
	// have been asked, which takes about a second.
	takers atomic.Pointer[Loads]
	moves  atomic.Int64
}

// Start starts the tasks that follow the plan and that give leaders away.
func (b *Balancer) Start(g *background.Group) {
	b.Plan.EnsureDefaults()
	g.Go(b.followPlan)
	g.Go(b.shed)
	g.Go(b.returnStrays)
}

// Moves returns how many moves of the plan have succeeded.
func (b *Balancer) Moves() int64 { return b.moves.Load() }

func (b *Balancer) voters(rangeID uint64) []*rangepb.Replica { return b.Descriptor(rangeID).Voters() }

// transferTimeout is how long the balancer waits for a transfer.
func (b *Balancer) transferTimeout() time.Duration { return surveyTimeout + 2*b.ElectionTimeout }
