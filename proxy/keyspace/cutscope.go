package keyspace

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/watch"
)

// cutScope subscribes to the ranges that this node stores or watches, so that its cuts can leave
// out the others (R6). Serializable reads may touch any range, so they bring whole cuts back for a
// while. Nothing depends on a request's arrival: the frontier goes by the scope that cuts confirm.
type cutScope struct {
	frontier *watch.Frontier
	// possible, send and after are Config's CanScopeCuts, ScopeCuts and Router.After.
	possible func() bool
	send     func(*placementpb.CutScope)
	after    func(time.Duration, func()) (stop func())

	// read: a serializable read has begun since the last tick. scheduled: an update will follow.
	read, scheduled atomic.Bool
	// mu keeps the requests in order. A send may deliver cuts, so what they call must not take it.
	mu struct {
		sync.Mutex
		// wholeFor is for how many more ticks whole cuts are wanted.
		wholeFor int
		// partial is what the last request asked for, and changes the frontier's count at that time.
		partial bool
		changes uint64
	}
}

// wholeCutTimeouts is the number of election timeouts for which a serializable read keeps the cuts whole.
const wholeCutTimeouts = 3

// needWhole notes a serializable read.
func (s *cutScope) needWhole() {
	if !s.read.Load() {
		s.read.Store(true)
	}
}

// widenSoon has a request sent without waiting for a tick. It may be called under any lock.
func (s *cutScope) widenSoon() {
	if !s.possible() || s.scheduled.Swap(true) {
		return
	}
	s.after(0, func() {
		s.scheduled.Store(false)
		s.mu.Lock()
		defer s.mu.Unlock()
		s.updateLocked()
	})
}

func (s *cutScope) tick(electionTicks int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.wholeFor = max(s.mu.wholeFor-1, 0); s.read.Swap(false) {
		s.mu.wholeFor = wholeCutTimeouts * electionTicks
	}
	s.updateLocked()
}

func (s *cutScope) updateLocked() {
	partial, changes := s.mu.wholeFor == 0 && !s.read.Load() && s.possible(), s.frontier.DemandChanges()
	if partial == s.mu.partial && (!partial || changes == s.mu.changes) {
		return
	}
	s.mu.partial, s.mu.changes = partial, changes
	request := &placementpb.CutScope{Partial: partial}
	if partial {
		request.Ranges = s.frontier.Followed()
	}
	s.send(request)
}
