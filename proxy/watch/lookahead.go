package watch

import "slices"

// lookaheadPages bounds what a full task fetches from other nodes.
const lookaheadPages = 4

// lookahead continues the scan of a full task without taking events, to learn whose response is the last
// and may name the current revision, as etcd's does. The next task reads the same rows again, so it
// runs only within one batch of the end.
type lookahead struct {
	task *Task
	// cut is the revision of the first event that the task has left out, or 0.
	cut int64
	// open counts the undecided riders from then on.
	open  int
	pages int
	// stopped says that the scan has not reached its end.
	stopped bool
}

// undecided reports whether the header of a rider's response depends on rows that the scan has not seen.
func (l *lookahead) undecided(w *watcher) bool {
	r := &w.ride
	return len(r.events)+r.packed.n > 0 && !r.more && !w.cutsLikeEtcd(r, r.lastRevision(), &l.task.limits)
}

func (l *lookahead) nearEnd(revision int64) bool {
	return l.task.UpTo-revision < int64(l.task.limits.CatchUpRevisions)
}

// leaveOut notes an event that some riders want, and reports whether the scan goes on.
func (l *lookahead) leaveOut(revision int64, wanting []*watcher) bool {
	if l.cut == 0 {
		l.cut = revision
		for _, w := range l.task.riders {
			if l.undecided(w) {
				l.open++
			}
		}
	}
	for _, w := range wanting {
		if l.undecided(w) {
			l.open--
		}
		w.ride.more = true
	}
	l.stopped = l.open == 0 || !l.nearEnd(revision)
	return !l.stopped
}

// fetches reports whether the scan goes on with a page that begins at a revision.
func (l *lookahead) fetches(revision int64) bool {
	l.pages++
	return l.pages <= lookaheadPages && l.nearEnd(revision) && slices.ContainsFunc(l.task.riders, l.undecided)
}

// finish ends the result before the cut, except for the riders that have no event after it.
func (l *lookahead) finish(res *TaskResult) {
	if l.cut == 0 {
		return
	}
	res.done = min(res.done, l.cut-1)
	if l.stopped || res.err != nil {
		return
	}
	for _, w := range l.task.riders {
		w.ride.complete = !w.ride.more
	}
}
