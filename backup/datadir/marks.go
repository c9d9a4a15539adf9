package datadir

import (
	"time"

	"github.com/hawser-kv/hawser/backup/recovery"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/range/engine"
)

// marksPerTick bounds the rate at which marks are stored, to a few kilobytes a tick.
const marksPerTick = 100

// MarkWriter keeps what a node's cuts have proven on disk, for a recovery.
type MarkWriter struct {
	Marks  *recovery.Marks
	Engine *engine.Engine
	Tick   time.Duration
	// Wanted is false on a lone node, which needs no marks, and before the first cut.
	Wanted func() bool
}

// Start starts the task. It writes once more when the group stops.
func (w MarkWriter) Start(g *background.Group) {
	g.Go(func(t *background.Task) {
		for running, ranges := true, 0; running; {
			running = t.Sleep(t.OnGrid(w.Tick * time.Duration(1+ranges/marksPerTick)))
			if w.Engine.Fault.Err() != nil {
				return
			}
			if ranges = 0; w.Wanted() {
				// A fault ends the node. After any other error, the older row stays true.
				_ = w.Engine.Fault.Write(func() (err error) {
					ranges, err = w.Marks.Store(w.Engine.DB)
					return err
				})
			}
		}
	})
}
