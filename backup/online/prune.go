package online

import (
	"context"
	"time"

	"github.com/hawser-kv/hawser/backup/archive"
)

// maxPrunePause is the longest time between two prunings of a follower.
const maxPrunePause = 10 * time.Minute

// pruner removes expired backups beside the writer. Pruning reads a whole backup, and increments
// that waited for that could be overtaken by a compaction.
type pruner struct {
	dir       *archive.Dir
	retention time.Duration
	observer  Observer

	// started is when the last pruning began.
	started time.Time
	// running is nil while there is no pruning.
	running chan pruned
}

type pruned struct {
	removed []string
	err     error
}

// poll reports a pruning that has ended, and starts one if that is due. date is the cluster's.
func (p *pruner) poll(ctx context.Context, lineage string, date time.Time) {
	if len(p.running) > 0 {
		p.wait(ctx)
	}
	if p.retention <= 0 || p.running != nil || time.Since(p.started) < min(p.retention/4, maxPrunePause) {
		return
	}
	p.started, p.running = time.Now(), make(chan pruned, 1)
	go func(result chan<- pruned, before time.Time) {
		removed, err := p.dir.Prune(before, date, lineage)
		result <- pruned{removed, err}
	}(p.running, date.Add(-p.retention))
}

func (p *pruner) wait(ctx context.Context) {
	if p.running == nil {
		return
	}
	result := <-p.running
	if p.running = nil; ctx.Err() != nil {
		result.err = nil
	}
	p.observer.Pruned(result.removed, result.err)
}
