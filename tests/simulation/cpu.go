package simulation

import (
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/range/stats"
)

const (
	// versionCost is the CPU time that a worker is charged for a version. It is so high that six
	// clients saturate one worker. It delays nothing.
	versionCost = 100 * time.Millisecond
	// overloadWrites per second stand for a server's 500.
	overloadWrites = 10
)

// cpu measures the workers of one life of a node, which have a core each.
type cpu struct {
	line *timeline
	// began is the time of the start, and measured that of the last usage.
	began, measured time.Duration
	// busy is each worker's time until then, and charged its work since.
	busy, charged []time.Duration
}

func newCPU(line *timeline, workers int) *cpu {
	return &cpu{line: line, began: line.now, measured: line.now, busy: make([]time.Duration, workers), charged: make([]time.Duration, workers)}
}

// charge takes a batch that a worker commits.
func (c *cpu) charge(worker int, b *pebble.Batch) error {
	if worker >= len(c.charged) { // the meta group's
		return nil
	}
	return eachSet(b, func(key, _ []byte) {
		if key[0] == durable.EventPrefix {
			c.charged[worker] += versionCost
		}
	})
}

func (c *cpu) usage() stats.Usage {
	u := stats.Usage{Elapsed: c.line.now - c.began}
	for i := range c.busy {
		c.busy[i] += min(c.charged[i], c.line.now-c.measured)
		u.CPU += c.busy[i] / time.Duration(len(c.busy))
		u.Workers = append(u.Workers, c.busy[i])
	}
	clear(c.charged)
	c.measured = c.line.now
	return u
}
