package quota

import (
	"time"

	"github.com/hawser-kv/hawser/internal/background"
)

// Enforcement is what Start needs of a cluster member.
type Enforcement struct {
	// Interval separates two checks, and Timeout bounds one.
	Interval, Timeout time.Duration
	// Revision returns the newest revision that the node knows of.
	Revision func() int64
	// Alone reports whether the node is the only member.
	Alone func() bool
}

// Start starts the task that raises NOSPACE when writes that entered at other nodes have filled
// this one. After a disarm it waits for the next write, as etcd does.
func (q *Node) Start(g *background.Group, e Enforcement) {
	if q.cfg.Bytes == 0 {
		return
	}
	var alarmedAt int64
	g.Every(e.Interval, func(t *background.Task) {
		// In this order, so that a write after a disarm is never taken for one before it.
		revision := e.Revision()
		switch {
		case q.cfg.Alarms.NoSpace():
			alarmedAt = revision
		case revision > alarmedAt && q.Exceeded() && !e.Alone():
			q.Admit(t, e.Timeout, 0)
		}
	})
}
