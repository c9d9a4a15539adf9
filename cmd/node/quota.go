package node

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// quota bounds what is in use of the engine (--quota-backend-bytes). Safe for
// concurrent use.
type quota struct {
	bytes int64 // 0: no quota
	inUse func() int64
	flush func(context.Context) error
	// over: as of the last poll.
	over atomic.Bool
	// admitted sums the bytes of all puts that were let in, and ended of those that are over.
	admitted, ended atomic.Int64
	// base is what the last poll found in use, less ended at that time. So base + admitted
	// estimates what is in use once the running puts are applied.
	base atomic.Int64
	// idle is signalled when no put is running.
	idle chan struct{}
	// polling keeps an older measurement from replacing a newer one.
	polling sync.Mutex
	// turn is taken by who looks closer.
	turn chan struct{}
}

func newQuota(bytes int64, inUse func() int64, flush func(context.Context) error) *quota {
	return &quota{bytes: max(bytes, 0), inUse: inUse, flush: flush, turn: make(chan struct{}, 1), idle: make(chan struct{}, 1)}
}

// poll looks how much is in use; once a tick, as it is too dear for each put.
func (q *quota) poll() {
	if q.bytes > 0 {
		q.polling.Lock()
		defer q.polling.Unlock()
		ended, inUse := q.ended.Load(), q.inUse()
		q.base.Store(inUse - ended)
		q.over.Store(inUse >= q.bytes)
	}
}

// tryAdmit counts a put as running if it fits by the estimate.
func (q *quota) tryAdmit(bytes int64) bool {
	for {
		admitted := q.admitted.Load()
		if q.base.Load()+admitted+bytes >= q.bytes {
			return false
		}
		if q.admitted.CompareAndSwap(admitted, admitted+bytes) {
			return true
		}
	}
}

// admit reports whether a put of so many bytes fits; if so, the caller calls release when the
// put is over. A put is not rejected on an estimate: running puts are waited for, and the WAL,
// which holds every row twice, is flushed. The error is that of ctx.
func (q *quota) admit(ctx context.Context, bytes int64) (bool, error) {
	if q.bytes == 0 || q.tryAdmit(bytes) {
		return true, nil
	}
	select {
	case q.turn <- struct{}{}:
		defer func() { <-q.turn }()
	case <-ctx.Done():
		return false, ctx.Err()
	}
	if q.poll(); q.tryAdmit(bytes) {
		return true, nil
	}
	for q.ended.Load() != q.admitted.Load() {
		select {
		case <-q.idle:
		case <-ctx.Done():
			return false, ctx.Err()
		}
	}
	_ = q.flush(ctx) // a failure of the engine is reported by its writers
	q.poll()
	if q.tryAdmit(bytes) {
		return true, nil
	}
	return false, ctx.Err()
}

// release ends a put that was admitted.
func (q *quota) release(bytes int64) {
	if q.bytes > 0 && q.ended.Add(bytes) == q.admitted.Load() {
		select {
		case q.idle <- struct{}{}:
		default:
		}
	}
}

// enforceQuota raises NOSPACE when writes that entered at other nodes have filled this one.
// After a disarm it waits for the next write, as etcd does.
func (n *Node) enforceQuota() {
	c := n.core
	t := time.NewTicker(n.cfg.HeartbeatInterval)
	defer t.Stop()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go func() {
		<-n.stopping
		cancel()
	}()
	var alarmedAt int64
	for {
		select {
		case <-n.stopping:
			return
		case <-t.C:
		}
		// In this order, so that a write after a disarm is never taken for one before it.
		revision, _ := c.Frontier.Revision()
		switch {
		case c.Alarms.NoSpace():
			alarmedAt = revision
		case revision > alarmedAt && c.quota.over.Load() && !n.alone():
			attempt, cancel := context.WithTimeout(ctx, n.server.RequestTimeout())
			c.Alarms.OverQuota(attempt, 0)
			cancel()
		}
	}
}
