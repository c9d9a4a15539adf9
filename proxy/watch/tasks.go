package watch

import (
	"time"

	"github.com/hawser-kv/hawser/internal/background"
)

// maxRest bounds the pause between two reads of history.
const maxRest = 100 * time.Millisecond

// StartTasks dispatches events, sends progress notifications and reads history until the group
// stops.
func (h *Hub) StartTasks(g *background.Group) {
	g.Go(func(t *background.Task) {
		for t.Wait(&h.kick, background.Forever) {
			h.Step()
		}
	})
	g.Every(h.cfg.ProgressInterval, func(*background.Task) {
		h.mu.Lock()
		defer h.mu.Unlock()
		// In any order: streams are independent.
		for _, st := range h.streams.open {
			st.ProgressTick()
		}
	})
	g.Go(func(t *background.Task) {
		for t.Wait(&h.catchUp.rest, background.Forever) {
			for t.Sleep(retryTick) && h.TickRetries() {
				continue
			}
		}
	})
	for i := range h.catchUp.work {
		reader := background.Paced{
			Wake: &h.catchUp.work[i],
			Step: func() (bool, error) { return h.ReadHistory(), nil },
			// Watchers that arrive one after another gather during the pause and share the next
			// read. A watcher that finds an idle reader does not wait.
			Pause: func(took time.Duration) time.Duration { return min(took, maxRest) },
		}
		g.Go(func(t *background.Task) { _ = reader.Run(t) }) // its steps return no error
	}
}
