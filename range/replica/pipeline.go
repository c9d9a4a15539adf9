package replica

import "bytes"

// Puts to one key are pipelined (R4). A blind put takes exactly one revision whatever the key
// holds, and names its lease itself. So it can request its grant behind an ungranted put of the
// same key, and be evaluated when that grant arrives. By then every earlier write has been
// granted or rejected, because grants come in queue order.

// isBlindPut reports whether the request is a put that no state can reject or make a no-op.
func (q *request) isBlindPut() bool {
	if q.write == nil {
		return false
	}
	put := q.write.Req.Put
	return put != nil && !put.IgnoreValue && !put.IgnoreLease
}

// pipelines reports whether the request is a blind put that waits only for grants. Its blocker
// writes the same key, so everything before the blocker has requested its grant too.
func (q *request) pipelines() bool {
	if q.blocker == nil || !q.isBlindPut() {
		return false
	}
	ahead := q.blocker.owner
	return ahead.stage == stageAsked && ahead.write.Req.Put != nil && bytes.Equal(ahead.write.Req.Put.Key, q.write.Req.Put.Key)
}

// freeFollowers gives their turn to the puts that can be pipelined behind a write which has just
// requested its grant. They stay in the conflict table.
func (r *requests) freeFollowers(q *request) {
	for w := q.firstWaiter; w != nil; w = w.nextWaiter {
		if w.owner.pipelines() {
			r.free.push(w.owner)
		}
	}
}
