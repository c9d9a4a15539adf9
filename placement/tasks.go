package placement

import (
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/placement/control"
)

// Start runs the sequencer's work on all ranges, such as planner steps and status reports, in a
// task of the group. The lock is then held only to take a snapshot and to use the result. That
// work waits until Start.
func (s *Service) Start(g *background.Group) {
	g.Go(func(t *background.Task) {
		for t.Wait(&s.tasksDue, background.Forever) {
			for task := s.nextTask(); task != nil; task = s.nextTask() {
				if t.Stopped() || s.cfg.TaskDelay != nil && !t.Sleep(s.cfg.TaskDelay()) {
					return
				}
				task.Run()
				s.finishTask(task)
			}
		}
	})
}

func (s *Service) nextTask() *control.Task {
	return locked(s, func() *control.Task { return s.mu.seq.Control().Tasks.Next() })
}

func (s *Service) finishTask(task *control.Task) {
	s.mu.Lock()
	s.mu.seq.Control().Tasks.Finish(task)
	s.mu.wanted = s.mu.wanted || s.mu.seq.ReconcileDue()
	s.readyLocked()
	s.unlockAndDeliver()
}
