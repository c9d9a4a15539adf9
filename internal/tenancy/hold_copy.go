package tenancy

import (
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	// holdPatience is how long copiers get to pass a floor while space is short. Up to twice that passes
	// before they are overtaken.
	holdPatience = 2 * time.Second
	// Take looks for its hold every takePoll, and repeats its request up to takeAttempts times.
	takePoll, takeRepeat, takeAttempts = 5 * time.Millisecond, 500 * time.Millisecond, 6
)

// HoldConfig connects a HoldCopy to its server.
type HoldConfig struct {
	// Possible reports whether the cluster has holds at all: it has tenants and a bound.
	Possible func() bool
	// HighestFloor returns the highest floor in the keyspace, or -1.
	HighestFloor func() int64
	// Send sends a request to the sequencer. It may be lost.
	Send   func(*placementpb.HoldRequest)
	Logger *zap.Logger
}

// HoldCopy is the holds of a server's newest cut, and its way to change them. It is safe for concurrent
// use, except that one caller at a time may Tick.
type HoldCopy struct {
	cfg   HoldConfig
	state atomic.Pointer[placementpb.Holds]

	// overdue is the highest floor as it was when waited was last 0.
	overdue int64
	waited  time.Duration
}

// NewHoldCopy returns a copy without holds.
func NewHoldCopy(cfg HoldConfig) *HoldCopy { return &HoldCopy{cfg: cfg} }

// Cut takes the next cut, before the copy of the floors does. Whoever reads the floors first and then
// the holds thus knows every hold that preceded those floors.
func (c *HoldCopy) Cut(cut *placementpb.Cut) {
	if cut.First || cut.Holds != nil {
		c.state.Store(cut.Holds)
	}
}

// Lowest returns the revision above which no floor may remove history, or math.MaxInt64.
func (c *HoldCopy) Lowest() int64 { return LowestHold(c.state.Load()) }

// List returns the holds by owner. They are immutable. The revision of one that no floor has passed
// may be older than its owner's.
func (c *HoldCopy) List() []*placementpb.Hold { return c.state.Load().GetHolds() }

// Of returns the revision of an owner's hold, or 0.
func (c *HoldCopy) Of(owner string) int64 {
	for _, h := range c.List() {
		if h.Owner == owner {
			return h.Revision
		}
	}
	return 0
}

// Keep takes or renews a hold without waiting, and reports whether there can be one. The owner must be a
// result of HoldOwner.
func (c *HoldCopy) Keep(owner string, revision int64) (possible bool) {
	if !c.cfg.Possible() || len(c.List()) >= MaxHolds && c.Of(owner) == 0 {
		return false
	}
	c.cfg.Send(&placementpb.HoldRequest{Owner: owner, Revision: revision})
	return true
}

// Take is Keep, but waits a few seconds until the hold is replicated. It returns the hold's revision, or 0.
func (c *HoldCopy) Take(t *background.Task, owner string, revision int64) int64 {
	for attempt := 0; attempt < takeAttempts && !t.Stopped() && c.Keep(owner, revision); attempt++ {
		for left := t.Countdown(takeRepeat); c.Of(owner) == 0 && left() > 0 && t.Sleep(takePoll); {
		}
		if held := c.Of(owner); held != 0 {
			return held
		}
	}
	return 0
}

// Release ends a hold, if there is one. If the request is lost, the bound ends it.
func (c *HoldCopy) Release(owner string) {
	if c.Of(owner) != 0 {
		c.cfg.Send(&placementpb.HoldRequest{Action: placementpb.HoldRequest_ACTION_RELEASE, Owner: owner})
	}
}

// Tick lets time pass on a member. While its space is short, holds give way to the floors of a moment ago.
func (c *HoldCopy) Tick(passed time.Duration, spaceIsShort func() bool) {
	if c.waited += passed; c.waited < holdPatience || len(c.List()) == 0 {
		return
	}
	if c.Lowest() < c.overdue && spaceIsShort() {
		for _, h := range c.List() {
			if h.Revision < c.overdue {
				c.cfg.Logger.Warn("space is short; a hold on history gives way",
					zap.String("owner", h.Owner), zap.Int64("held-revision", h.Revision), zap.Int64("compact-revision", c.overdue))
			}
		}
		c.cfg.Send(&placementpb.HoldRequest{Action: placementpb.HoldRequest_ACTION_GIVE_WAY, Revision: c.overdue})
	}
	c.overdue, c.waited = c.cfg.HighestFloor(), 0
}
