package remote

import "github.com/hawser-kv/hawser/range/replica"

const (
	// maxStepBytes of backlog, or a sixteenth of the lists' budget, raise a stream's pressure by one.
	// The first freeSteps raise none.
	maxStepBytes = 1 << 20
	freeSteps    = 3
	// pausedTicks without a turn show a subscriber that slower writers would not help.
	pausedTicks = 20
	// ignoredTicks is how long a stream causes no pressure once it has exhausted the writers' patience.
	ignoredTicks = 6000
)

// feedPressure turns the backlog of a member's stream into write pressure on the ranges that it follows. A
// subscriber reads its feeds whatever its own clients do, so no client causes any.
type feedPressure struct {
	// lag is the backlog in steps, and level the pressure that it causes.
	lag, level int
	// idle counts the ticks since the stream's last turn. ignored and probation count down.
	idle, ignored, probation int
	// capped counts the ticks at the highest level since the backlog was mark.
	capped int
	mark   int64
}

func (p *feedPressure) tick(backlog, step int64) {
	p.idle, p.ignored, p.probation = p.idle+1, max(p.ignored-1, 0), max(p.probation-1, 0)
	p.lag = int(min(max(backlog/step-freeSteps, 0), replica.MaxFollowerPressure))
	switch p.level = p.lag; {
	case p.idle > pausedTicks || p.ignored > 0:
		p.level = 0
	case p.lag < replica.MaxFollowerPressure:
		p.capped = 0
	case p.capped == replica.PatienceTicks && backlog >= p.mark:
		p.level, p.capped, p.ignored = 0, 0, ignoredTicks
	case p.capped%replica.PatienceTicks == 0:
		p.capped, p.mark = 1, backlog
	default:
		p.capped++
	}
}

// lostBacklog gives up on a stream that has outgrown the lists twice although it counted.
func (p *feedPressure) lostBacklog() {
	if p.ignored == 0 && p.probation > 0 {
		p.ignored = ignoredTicks
	} else if p.ignored == 0 {
		p.probation = ignoredTicks
	}
}

// writePressure returns the pressure that the stream causes. A standalone proxy is outside the cluster, like a client,
// and causes none.
func (st *feedStream) writePressure() int {
	if !st.subscriber.Member {
		return 0
	}
	return st.pressure.level
}

// TickFeeds passes one heartbeat interval.
func (s *Server) TickFeeds() {
	s.feeds.mu.Lock()
	defer s.feeds.mu.Unlock()
	for _, st := range s.feeds.mu.streams {
		var backlog int64
		if !st.drained { // Otherwise what waits is a burst.
			backlog = st.backlog()
		}
		st.drained = st.drained && len(st.line) == 0
		st.pressure.tick(backlog, min(s.feeds.budget/16, maxStepBytes))
	}
}

// FeedPressure is that of replica.Config.
func (s *Server) FeedPressure(rangeID uint64) (level int) {
	s.feeds.mu.Lock()
	defer s.feeds.mu.Unlock()
	if l := s.feeds.mu.lists[rangeID]; l != nil {
		for _, f := range l.feeds {
			level = max(level, f.stream.writePressure())
		}
	}
	return level
}

// FeedLag returns the subscribers whose feeds lag, and the highest pressure that one of them causes.
func (s *Server) FeedLag() (subscribers []string, pressure int) {
	s.feeds.mu.Lock()
	defer s.feeds.mu.Unlock()
	for _, st := range s.feeds.mu.streams {
		if st.pressure.lag > 0 {
			subscribers, pressure = append(subscribers, st.subscriber.Name), max(pressure, st.writePressure())
		}
	}
	return subscribers, pressure
}
