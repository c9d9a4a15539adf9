package store

import (
	"context"
	"runtime/pprof"
	"time"

	"go.uber.org/zap"
)

// Start runs the store: per shard a worker and a goroutine that waits for
// syncs, and one for time. Stop ends them; so does a fault.
func (s *Store) Start(ctx context.Context) {
	if s.cfg.ManualSync {
		panic("store: Start with ManualSync")
	}
	ctx, s.stop = context.WithCancel(ctx)
	for _, sh := range s.shards {
		sh.toSync = make(chan *pendingSync, syncQueue)
		s.workers.Go(func() { sh.waitForSyncs() })
		s.workers.Go(func() { pprof.Do(ctx, sh.profileLabels(), sh.work) })
	}
	s.workers.Go(func() { s.keepTime(ctx) })
}

// profileLabels tells the meta group's worker from the others in a CPU profile.
func (s *shard) profileLabels() pprof.LabelSet {
	if s.index == s.store.cfg.Shards {
		return pprof.Labels("worker", "meta")
	}
	return pprof.Labels("worker", "ranges")
}

// syncQueue bounds the syncs in flight of a shard that appends without asking
// CanPropose; the worker then waits for the disk.
const syncQueue = 64

// Stop stops the store in order: what was posted before is handled, syncs in
// flight end, then every member is closed with ErrStopped. When it returns,
// no callback is outstanding and no goroutine runs. Also without Start. It may not
// return once Fault.Locked is closed.
func (s *Store) Stop() {
	s.stopOnce.Do(func() {
		if s.stop == nil {
			for _, sh := range s.shards {
				sh.drain()
			}
			return
		}
		s.stop()
	})
	s.workers.Wait()
}

// idlePollTicks separate two looks at the free space while the store writes nothing.
const idlePollTicks = 5

// keepTime ticks the store, and follows the free space.
func (s *Store) keepTime(ctx context.Context) {
	beat := s.cfg.Grid.Beat(time.Now(), s.cfg.TickInterval)
	t := time.NewTimer(time.Until(beat.Next()))
	defer t.Stop()
	for written := uint64(0); ; {
		select {
		case <-ctx.Done():
			return
		case <-s.Failed():
			return
		case <-t.C:
			beat.Advance(time.Now())
			t.Reset(time.Until(beat.Next()))
			s.Tick()
			before := written
			if written = s.Stats().BatchBytes; written == before && s.ticks.Load()%idlePollTicks != 0 {
				continue
			}
			if err := s.PollSpace(); err != nil {
				s.cfg.Logger.Warn("failed to read free disk space", zap.Error(err))
			}
		}
	}
}

// work runs rounds until ctx ends or the store has a fault.
func (s *shard) work(ctx context.Context) {
	defer close(s.toSync)
	loop := s.store.cfg.Pacer.NewLoop()
	for {
		began := time.Now()
		worked, err := s.run()
		if err != nil {
			return // run has shut the shard
		}
		if worked {
			took := time.Since(began)
			s.counters.busy.Add(int64(took))
			s.store.cfg.Timings.Round(took)
		}
		if ctx.Err() != nil {
			s.drain()
			return
		}
		if worked {
			continue
		}
		s.parked.Store(true)
		select {
		case <-s.wake:
			s.parked.Store(false)
			loop.AwaitTurn()
		case <-s.store.Failed():
		case <-ctx.Done():
		}
	}
}

// waitForSyncs waits for the syncs of batches in the order of their commits.
func (s *shard) waitForSyncs() {
	for b := range s.toSync {
		err := b.batch.SyncWait()
		s.store.cfg.Timings.Commit(time.Since(b.began))
		s.syncDone(err)
	}
}

// drainRounds bounds the rounds in which a shard that stops goes on, should
// somebody not stop posting.
const drainRounds = 1000

// drain handles what was posted, also by members to each other meanwhile, until
// nothing is left to do or to wait for, then shuts the shard. What members wait
// for from elsewhere they answer in Close.
func (s *shard) drain() {
	for range drainRounds {
		worked, err := s.run()
		if err != nil {
			return
		}
		if worked {
			continue
		}
		if len(s.syncing) == 0 {
			break
		}
		if s.store.cfg.ManualSync {
			if _, err := s.store.SyncNext(s.index); err != nil {
				continue // the fault, with which run shuts the shard
			}
		} else if s.toSync != nil {
			select {
			case <-s.wake:
			case <-s.store.Failed():
			}
		}
	}
	s.shut(ErrStopped)
}
