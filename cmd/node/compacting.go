package node

import (
	"context"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc"
)

// compacting is the data as the compactor and the materialiser write to it. After a fault
// of the engine it refuses them; a fault that they meet themselves it returns as an
// error.
type compacting struct{ c *Core }

// run runs the compactor, and again if a rebuild of the revision index follows its corruption error.
func (s compacting) run(t *background.Task) error {
	for {
		if err := s.c.Compactor.Run(t); !isDamage(err) || !s.c.Integrity.CompactionStopped(t, err) {
			return err
		}
	}
}

func (s compacting) Forgotten() int64 { return s.c.MVCC.Forgotten() }

func (s compacting) Backlog() int64 { return s.c.MVCC.Backlog() }

func (s compacting) Thresholds() mvcc.Thresholds { return s.c.MVCC.GC.Thresholds() }

func (s compacting) Removed() mvcc.Thresholds { return s.c.MVCC.GC.Removed() }

func (s compacting) BeginPass(to mvcc.Thresholds) error {
	return s.c.engine.Fault.Write(func() error { return s.c.MVCC.GC.BeginPass(to) })
}

func (s compacting) StepPass(maxEvents int) (pass mvcc.GCPass, err error) {
	err = s.c.engine.Fault.Write(func() error {
		pass, err = s.c.MVCC.GC.StepPass(maxEvents)
		return err
	})
	if pass.Ended && pass.Collected > 0 {
		s.c.collections.Add(1)
	}
	return pass, err
}

// nearQuota reports whether three quarters of the quota are used.
func (s compacting) nearQuota() bool {
	quota := s.c.cfg.QuotaBytes
	return quota > 0 && s.c.Quota.Used() > quota/4*3
}

// flush removes the garbage that can be removed now. It ends with the context, and leaves errors to
// the compactor.
func (s compacting) flush(ctx context.Context) {
	done := make(chan struct{})
	defer s.c.Compactor.Flush(func(error) { close(done) })()
	background.WaitFor(ctx, done)
}

func (s compacting) Pending() int64 { return s.c.MVCC.Pending() }

func (s compacting) MaterialiseStep(maxKeys int) (did mvcc.Materialised, err error) {
	s.c.Compactor.BeginGrace() // the step may be the last, which watchers and a compaction both wait for
	err = s.c.engine.Fault.Write(func() error {
		did, err = s.c.MVCC.MaterialiseStep(maxKeys)
		return err
	})
	return did, err
}

// deferrable reports whether the pending deletions are those of one revision, so that no backlog
// grows, and whether neither the disk nor another server may need them soon.
func (s compacting) deferrable() bool {
	pending := s.c.MVCC.PendingIn(nil, nil)
	for _, p := range pending {
		if p.Revision != pending[0].Revision {
			return false
		}
	}
	return !s.c.reclaimer.Urgent() && !s.c.Remote.FeedsHavePending()
}
