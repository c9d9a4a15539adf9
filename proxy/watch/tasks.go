package watch

import (
	"time"

	"github.com/hawser-kv/hawser/internal/background"
)

// maxRest bounds the pause between two reads of history.
const maxRest = 100 * time.Millisecond

// StartTasks dispatches events, sends progress notifications and reads history until the group
// stops.
func (s *Service) StartTasks(g *background.Group) {
	g.Go(func(t *background.Task) {
		for t.Wait(&s.kick, background.Forever) {
			s.Step()
		}
	})
	g.Every(s.cfg.ProgressInterval, func(*background.Task) {
		s.mu.Lock()
		defer s.mu.Unlock()
		// In any order: streams are independent.
		for _, st := range s.hub.streams {
			st.ProgressTick()
		}
	})
	g.Go(func(t *background.Task) {
		for t.Wait(&s.rest, background.Forever) {
			for t.Sleep(retryTick) && s.TickRetries() {
				continue
			}
		}
	})
	for i := range s.work {
		reader := background.Paced{
			Wake: &s.work[i],
			Step: func() (bool, error) { return s.ReadHistory(), nil },
			// Watchers that arrive one after another gather during the pause and share the next
			// read. A watcher that finds an idle reader does not wait.
			Pause: func(took time.Duration) time.Duration { return min(took, maxRest) },
		}
		g.Go(func(t *background.Task) { _ = reader.Run(t) }) // its steps return no error
	}
}

// TickRetries advances the pauses of the watchers whose history is unreadable or incomplete, and reports
// whether some go on. A task does it while there are any.
func (s *Service) TickRetries() (more bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.wakeReadersLocked()
	return s.hub.tickRetries()
}

// Start runs the service's tasks on goroutines until Stop.
func (s *Service) Start() {
	s.own = background.NewGroup(background.System{})
	s.StartTasks(s.own)
}

// Stop ends what Start began, and waits for it.
func (s *Service) Stop() {
	if s.own != nil {
		s.own.Stop()
		s.own.Wait()
	}
}
