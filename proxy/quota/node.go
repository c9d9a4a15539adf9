// Package quota admits puts on the server where they enter. It admits by an estimate, and measures before it rejects
// one.
//
// A [Node] enforces --quota-backend-bytes (node*.go). It raises NOSPACE, and never disarms it. A [PrefixGate] enforces
// the quotas of prefixes, or of the tenants' history, against their last measurement by package usage (prefix*.go). See
// DESIGN.md.
package quota

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
)

// Alarms is the node's view of the NOSPACE alarm.
type Alarms interface {
	// NoSpace reports whether it is raised for any member.
	NoSpace() bool
	// RaiseNoSpace raises it for this node, and reports whether it was not raised before.
	RaiseNoSpace(t *background.Task, timeout time.Duration) (changed bool, err error)
}

// NodeConfig is what a Node needs of its node.
type NodeConfig struct {
	// Bytes is the quota. With 0 or less there is none, and the other fields are unused.
	Bytes int64
	// InUse measures what counts against the quota.
	InUse func() int64
	// Flush makes InUse as exact as it can be, which takes a flush of the memtables.
	Flush func(context.Context) error
	// Collect removes the garbage of compactions that is still there, and then calls done.
	Collect func(done func(error)) (cancel func())
	// RequestReclaim has another task free the space of that garbage, part of which InUse counts until
	// then, and call done.
	RequestReclaim func(done func())
	// Hurry suspends the pacing of that work while a put waits for it.
	Hurry  func() (done func())
	Alarms Alarms
	Logger *zap.Logger
}

// Node bounds the bytes in use on a node. It is safe for concurrent use.
type Node struct {
	cfg NodeConfig
	// exceeded is as of the last poll.
	exceeded atomic.Bool
	// admitted sums the bytes of all admitted puts, and ended of those that have finished.
	admitted, ended atomic.Int64
	// base is what the last poll found in use, less ended at that time. So base + admitted
	// estimates what is in use once the running puts are applied.
	base atomic.Int64
	// polling keeps an older measurement from replacing a newer one.
	polling sync.Mutex
	// measuring queues the puts that do not fit by the estimate. Its head may wait for changed,
	// which is notified when no put is running and when reclaiming ends.
	measuring background.Lock
	changed   background.Signal
	// reclaiming is set during a call of RequestReclaim. The head of measuring waits for that until reclaimDeadline.
	reclaiming      atomic.Bool
	reclaimDeadline time.Time
}

// NewNode returns a quota that counts nothing as used until the first Poll.
func NewNode(cfg NodeConfig) *Node {
	cfg.Bytes = max(cfg.Bytes, 0)
	return &Node{cfg: cfg}
}

// Poll measures what is in use. A node calls it once per tick, as it costs too much for each put.
func (q *Node) Poll() {
	if q.cfg.Bytes > 0 {
		q.polling.Lock()
		defer q.polling.Unlock()
		ended, inUse := q.ended.Load(), q.cfg.InUse()
		q.base.Store(inUse - ended)
		q.exceeded.Store(inUse >= q.cfg.Bytes)
	}
}

// Exceeded reports whether the last Poll found the quota used up.
func (q *Node) Exceeded() bool { return q.exceeded.Load() }

// Used estimates the bytes in use from the last Poll and the puts that have finished since.
func (q *Node) Used() int64 { return max(q.base.Load()+q.ended.Load(), 0) }

// TryAdmit admits a put if it fits by the estimate. It never waits. If it fails, Admit decides.
func (q *Node) TryAdmit(bytes int64) bool {
	for q.cfg.Bytes > 0 {
		admitted := q.admitted.Load()
		if q.base.Load()+admitted+bytes >= q.cfg.Bytes {
			return false
		}
		if q.admitted.CompareAndSwap(admitted, admitted+bytes) {
			break
		}
	}
	return true
}

// Release must be called when an admitted put has finished.
func (q *Node) Release(bytes int64) {
	if q.cfg.Bytes > 0 && q.ended.Add(bytes) == q.admitted.Load() {
		q.changed.Notify()
	}
}

// Admit reports whether a put is admitted. If it does not fit, NOSPACE is raised for this node, as
// in etcd. If the timeout passes or the task stops first, it is rejected without an alarm.
func (q *Node) Admit(t *background.Task, timeout time.Duration, bytes int64) bool {
	if q.TryAdmit(bytes) {
		return true
	}
	left := t.Countdown(timeout)
	if fits, decided := q.measure(t, left, bytes); fits || !decided {
		return fits
	}
	switch changed, err := q.cfg.Alarms.RaiseNoSpace(t, left()); {
	case err != nil:
		q.cfg.Logger.Debug("NOSPACE is not raised: the next put tries again", zap.Error(err))
	case changed:
		q.cfg.Logger.Warn("quota exceeded; raising the NOSPACE alarm until it is disarmed",
			zap.Int64("used-bytes", q.cfg.InUse()), zap.Int64("quota-bytes", q.cfg.Bytes))
	}
	return false
}

// runningPatience is how long a put waits for the running ones before it is measured beside them.
const runningPatience = time.Second

// measure admits a put if it fits exactly. It waits for the running puts and flushes the WAL,
// which holds every row twice. Some may wait for a stalled range, and smaller ones keep coming,
// so after runningPatience it tries to decide without their end.
func (q *Node) measure(t *background.Task, left func() time.Duration, bytes int64) (fits, decided bool) {
	release, err := q.measuring.TakeWithin(t, left())
	if err != nil {
		return false, false
	}
	defer release()
	if q.Poll(); q.TryAdmit(bytes) {
		return true, true
	}
	idle := func() bool { return q.ended.Load() == q.admitted.Load() }
	if !q.await(t, min(runningPatience, left()), idle) {
		if left() <= 0 || t.Stopped() {
			return false, false
		}
		if fits, flushed := q.flushAndAdmit(t, left, bytes); fits || !flushed || q.Used()+bytes >= q.cfg.Bytes {
			return fits, flushed
		}
		if !q.await(t, left(), idle) {
			return false, false
		}
	}
	return q.flushAndAdmit(t, left, bytes)
}

// await reports whether a condition comes to hold within the timeout. Only the head of measuring calls it.
func (q *Node) await(t *background.Task, timeout time.Duration, holds func() bool) bool {
	for left := t.Countdown(timeout); !holds(); {
		if wait := left(); wait <= 0 || !t.Wait(&q.changed, wait) {
			return false
		}
	}
	return true
}

// collectPatience is how long a put waits for the removal of garbage before it is measured.
const collectPatience = 2 * time.Second

// flushAndAdmit measures after a flush, without the compacted history that can be freed in time.
func (q *Node) flushAndAdmit(t *background.Task, left func() time.Duration, bytes int64) (fits, flushed bool) {
	if wait := min(collectPatience, left()/2); wait > 0 {
		_ = background.AwaitErr(t, wait, q.cfg.Collect) // what is left counts against the quota
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	if timeout := left(); timeout != background.Forever {
		defer t.Group().After(timeout, cancel)()
	}
	_ = q.cfg.Flush(ctx) // the engine's writers report its failure
	q.Poll()
	if fits = q.TryAdmit(bytes); !fits && !q.cfg.Alarms.NoSpace() {
		defer q.cfg.Hurry()()
		q.reclaim(t, left()/2)
		q.Poll()
		fits = q.TryAdmit(bytes)
	}
	return fits, ctx.Err() == nil
}
