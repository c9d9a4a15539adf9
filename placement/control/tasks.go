package control

import "github.com/hawser-kv/hawser/proto/placementpb"

// maxQueued bounds the requests that wait for a task. Beyond it they are refused as NOT_SERVING,
// and their nodes retry.
const maxQueued = 256

// work is something that visits all ranges.
type work struct {
	// run reads nothing but the snapshot. It returns what is left to do under the lock, which
	// must first check that the result still holds.
	run func(*snapshot) (finish func())
	// abandon is called under the lock when finish never will be.
	abandon func()
}

// Task is work on a snapshot. The driver takes it with Tasks.Next, runs it without the lock, and
// returns it with Tasks.Finish.
type Task struct {
	work     work
	snapshot *snapshot
	finish   func()
}

// Run does the work. It is safe beside any call of the sequencer.
func (t *Task) Run() {
	t.snapshot.prepare()
	t.finish = t.work.run(t.snapshot)
}

// Tasks hands out one task at a time: scans first, then planner steps, then requests in their order.
// Scans and steps fall due by themselves, and each begins together with the taking of its snapshot.
type Tasks struct {
	*Controller
	queue   []work
	running *Task
}

// Next returns a task, or nil if none is due or the last one is not finished.
func (q *Tasks) Next() *Task {
	if !q.due() {
		return nil
	}
	t := &Task{snapshot: newSnapshot(q.view, q.table)}
	switch {
	case q.reconciler.due():
		t.work = q.reconciler.begin()
	case q.scheduler.due():
		t.work = q.scheduler.begin()
	default:
		t.work, q.queue[0] = q.queue[0], work{}
		q.queue = q.queue[1:]
	}
	q.running = t
	return t
}

// Finish uses the result of a task that has run. It ignores a task that was abandoned, or that is
// from another term.
func (q *Tasks) Finish(t *Task) {
	if t == q.running {
		q.running = nil
		t.finish()
	}
}

// Abandon refuses the requests that wait, and discards the running task's result.
func (q *Tasks) Abandon() {
	if q.running != nil {
		q.running.work.abandon()
	}
	for _, w := range q.queue {
		w.abandon()
	}
	q.running, q.queue = nil, nil
}

func (q *Tasks) due() bool {
	return q.running == nil && q.cluster.Serving() && (len(q.queue) > 0 || q.reconciler.due() || q.scheduler.due())
}

func (q *Tasks) full() bool { return len(q.queue) >= maxQueued }

func (q *Tasks) add(w work) { q.queue = append(q.queue, w) }

// dispatch wakes the driver if Next has a task.
func (q *Tasks) dispatch() {
	if q.due() {
		q.view.cfg.WakeTasks()
	}
}

// findings are what a request needs to know about all ranges before it can be decided.
type findings struct {
	// obstacle says why the request is impossible, or is "".
	obstacle string
	// jobs are the planner's.
	jobs jobList
	// quorumLost: some Raft group would have no live quorum.
	quorumLost bool
	// holdings are those of the member that is to be removed.
	holdings holdings
	// preview is what the request would come to, and risks are what it needs consent for.
	preview *placementpb.Preview
	risks   []*placementpb.Risk
	// goals are those that the request is to set.
	goals []plannedGoal
}

// survey has a request decided again with its findings, or with nil if they are out of date by then.
// It drops a request whose session is not live, because the node repeats it in the next one.
func (q *Tasks) survey(find func(*snapshot) findings, live func() bool, decide func(*findings), abandon func()) {
	q.add(work{abandon: abandon, run: func(s *snapshot) func() {
		found := find(s)
		return func() {
			switch {
			case !live():
			case q.view.unchangedSince(s):
				decide(&found)
			default:
				// The repeated survey keeps its place ahead of later requests.
				later := q.queue
				q.queue = nil
				decide(nil)
				q.queue = append(q.queue, later...)
			}
		}
	}})
}
