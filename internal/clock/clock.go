// Package clock gives the servers of a cluster one time, whatever their wall clocks say. Any
// time that one server stores or sends for another to compare comes from here. There are two:
//
//   - The steady time runs with the monotonic clock of the sequencer's node. A successor continues it,
//     and no wall clock changes it. It begins again, with another origin, once all servers have stopped.
//   - The date runs with the steady time, and moves only as far as the wall clocks of a majority of the
//     voting members have moved.
//
// A server learns both as in Cristian's algorithm, from readings that are added to the messages of its
// session. They must never follow a minority's clocks, cost a message of their own, or have a part in the
// order of revisions or in leases.
//
// The files revtime*.go relate revisions to dates, for operators and retention. They decide nothing in the
// protocol. durations.go and timestamps.go parse what users write, and never read a clock or guess a zone.
package clock

import (
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	// MaxSkew is the skew above which operators are told, as in etcd.
	MaxSkew = time.Second
	// A wall clock within tolerance of the date stands for it, because it is likely to be more exact.
	tolerance = 250 * time.Millisecond
	// askInterval is the least time between two questions in a session.
	askInterval = 400 * time.Millisecond
)

// Config says what a Clock is made of. All of it is required.
type Config struct {
	NodeID uint64
	// Now is the server's own clock, with a monotonic reading.
	Now func() time.Time
	// Members must not block.
	Members func() []*placementpb.Node
	Logger  *zap.Logger
}

// Clock is one server's view of the cluster's time. Until a sequencer has answered, there
// is no steady time, and the date is that of its wall clock. It is safe for concurrent use.
type Clock struct {
	cfg     Config
	started time.Time
	// agreed is nil until the first answer. It changes under mu.
	agreed atomic.Pointer[agreement]
	// skewed is what the log has last said.
	skewed atomic.Bool

	mu struct {
		sync.Mutex
		nextAsk time.Duration
		// walls are the clocks of the voting members that have asked this node.
		walls map[uint64]wallSample
	}
}

// agreement has the fields of a ClockReading as of this server's start. It is immutable.
type agreement struct {
	origin  int64
	elapsed time.Duration
	date    time.Time
}

// New returns a Clock. It starts nothing.
func New(cfg Config) *Clock {
	c := &Clock{cfg: cfg, started: cfg.Now()}
	c.mu.walls = map[uint64]wallSample{}
	return c
}

func (c *Clock) uptime(now time.Time) time.Duration { return now.Sub(c.started) }

// wallAtStart returns when this server started, by its wall clock as that is set now.
func (c *Clock) wallAtStart(now time.Time) time.Time { return now.Round(0).Add(-c.uptime(now)) }

// Steady returns the steady time at a reading of the server's own clock, or zeros if there is none.
// Only times of the same origin can be compared.
func (c *Clock) Steady(now time.Time) (origin int64, elapsed time.Duration) {
	a := c.agreed.Load()
	if a == nil {
		return 0, 0
	}
	return a.origin, a.elapsed + c.uptime(now)
}

// Date returns the date at a reading of the server's own clock. It has no monotonic reading.
func (c *Clock) Date(now time.Time) time.Time {
	skew := c.skew(now)
	if skew.Abs() <= tolerance {
		return now.Round(0)
	}
	return now.Round(0).Add(-skew)
}

// Now returns the current date.
func (c *Clock) Now() time.Time { return c.Date(c.cfg.Now()) }

// Skew returns how far the server's wall clock is ahead of the date.
func (c *Clock) Skew() time.Duration { return c.skew(c.cfg.Now()) }

func (c *Clock) skew(now time.Time) time.Duration {
	a := c.agreed.Load()
	if a == nil {
		return 0
	}
	skew := c.wallAtStart(now).Sub(a.date)
	if skew.Abs() > tolerance && c.isSoleVoter() {
		return 0 // It is the majority, and there may be no question to move the date.
	}
	return skew
}

func (c *Clock) reading(now time.Time, asked int64) *placementpb.ClockReading {
	r := &placementpb.ClockReading{Asked: asked, Wall: now.UnixNano()}
	if a := c.agreed.Load(); a != nil {
		r.Origin = a.origin
		r.Elapsed = int64(a.elapsed + c.uptime(now))
		r.Date = a.date.Add(c.uptime(now)).UnixNano()
	}
	return r
}

// Ask returns a question for the sequencer, or nil if none is due. One is always due in a new session.
func (c *Clock) Ask(newSession bool) *placementpb.ClockReading {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.cfg.Now()
	if !newSession && c.uptime(now) < c.mu.nextAsk {
		return nil
	}
	c.mu.nextAsk = c.uptime(now) + askInterval
	return c.reading(now, int64(c.uptime(now)))
}

// Learn takes the answer to a question. It was read between the question and now, and the server corrects
// only a belief that contradicts this. So a slow answer does no harm. An answer without an origin
// says nothing.
func (c *Clock) Learn(answer *placementpb.ClockReading) {
	if answer.Origin == 0 {
		return
	}
	c.mu.Lock()
	now := c.cfg.Now()
	earliest, latest := time.Duration(answer.Asked), c.uptime(now)
	readAt := latest
	if a := c.agreed.Load(); a != nil && a.origin == answer.Origin {
		readAt = min(max(time.Duration(answer.Elapsed)-a.elapsed, earliest), latest)
	} else if byWall := time.Unix(0, answer.Date).Sub(c.wallAtStart(now)); earliest <= byWall && byWall <= latest {
		readAt = byWall
	}
	c.agreed.Store(agreementOf(answer, readAt))
	c.mu.Unlock()
	c.logSkew(c.skew(now))
}

// agreementOf takes a reading that was made at an uptime of this server.
func agreementOf(r *placementpb.ClockReading, readAt time.Duration) *agreement {
	return &agreement{origin: r.Origin, elapsed: time.Duration(r.Elapsed) - readAt, date: time.Unix(0, r.Date).Add(-readAt)}
}

func (c *Clock) logSkew(skew time.Duration) {
	switch {
	case skew.Abs() > MaxSkew && c.skewed.CompareAndSwap(false, true):
		c.cfg.Logger.Warn("clock skew detected: this server's clock differs from the cluster's; check its time synchronization",
			zap.Duration("skew", skew.Round(time.Millisecond)))
	case skew.Abs() < MaxSkew/2 && c.skewed.CompareAndSwap(true, false):
		c.cfg.Logger.Info("this server's clock agrees with the cluster's again")
	}
}
