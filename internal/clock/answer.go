package clock

import (
	"maps"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	// sampleLife is how long a silent member's clock counts. It exceeds half of any election timeout, which
	// is how often members ask.
	sampleLife = 30 * time.Second
	// A steady time that is younger than adoptWithin gives way to an older one. So a node that restarts
	// and is elected at once continues that of the others.
	adoptWithin = time.Minute
	// maxDelay is how late a question is assumed to arrive if its sender lacks the steady time.
	maxDelay = 10 * time.Second
)

// wallSample is a member's wall clock as of this server's start, and the uptime at which it was taken.
type wallSample struct {
	wall  time.Time
	taken time.Duration
}

// Note takes a server's question on the sequencer's node, and moves the date if a majority has moved.
func (c *Clock) Note(nodeID uint64, question *placementpb.ClockReading) {
	voters := placementpb.NonLearners(c.cfg.Members())
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.cfg.Now()
	uptime := c.uptime(now)
	a := agreement{origin: now.UnixNano(), elapsed: -uptime, date: c.wallAtStart(now)}
	if agreed := c.agreed.Load(); agreed != nil {
		a = *agreed
	}
	if age := a.elapsed + uptime; question.Origin != a.origin && age < adoptWithin && time.Duration(question.Elapsed) > age {
		a = *agreementOf(question, uptime)
	}

	wall := time.Unix(0, question.Wall)
	if question.Origin == a.origin {
		askedAt := time.Duration(question.Elapsed) - a.elapsed
		c.mu.walls[nodeID] = wallSample{wall.Add(-askedAt), uptime}
	} else if wall.Add(-uptime).Sub(a.date).Abs() > maxDelay {
		c.mu.walls[nodeID] = wallSample{wall.Add(-uptime), uptime}
	}
	c.mu.walls[c.cfg.NodeID] = wallSample{c.wallAtStart(now), uptime}
	maps.DeleteFunc(c.mu.walls, func(id uint64, s wallSample) bool {
		return uptime-s.taken > sampleLife || !slices.Contains(voters, id)
	})
	a.date = c.followMajorityLocked(a.date, len(voters)/2+1)
	c.agreed.Store(&a)
}

// followMajorityLocked moves a date until no majority of the clocks is ahead of it, and none behind it.
func (c *Clock) followMajorityLocked(date time.Time, majority int) time.Time {
	if len(c.mu.walls) < majority {
		return date
	}
	sorted := slices.SortedFunc(maps.Values(c.mu.walls), func(a, b wallSample) int { return a.wall.Compare(b.wall) })
	if low := sorted[len(sorted)-majority].wall; date.Before(low) {
		return low
	}
	if high := sorted[majority-1].wall; date.After(high) {
		return high
	}
	return date
}

// Answer answers a question that Note has taken.
func (c *Clock) Answer(question *placementpb.ClockReading) *placementpb.ClockReading {
	return c.reading(c.cfg.Now(), question.Asked)
}

func (c *Clock) isSoleVoter() bool {
	return !slices.ContainsFunc(c.cfg.Members(), func(m *placementpb.Node) bool {
		return m.NodeId != c.cfg.NodeID && !m.Role.IsLearner()
	})
}
