package router

import (
	"errors"
	"sync"
	"time"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

// This file rejects the large writes that full links would otherwise let time out. A client can repeat a
// rejected write, whereas a timeout leaves its result unknown.

var errNoTimeLeft = clientError(&rangepb.Error{Kind: rangepb.Busy, Err: errors.New("router: too little time is left for the write")})

// timeUsed returns how much of the request's timeout has passed, or 0 if that is unknown.
func (o *write) timeUsed() time.Duration {
	if o.req.Stopwatch == nil {
		return 0
	}
	return time.Duration(o.req.Stopwatch.Milliseconds()) * time.Millisecond
}

// depositDeadline fails a transaction as overloaded that still waits for deposits or latches shortly before
// its request times out. Its attempts, and the holders of those latches, may each have waited for a full link.
// watch, hasExpired and stop accept nil.
type depositDeadline struct {
	mu sync.Mutex
	// write is nil once it has ended, so that the timers do not keep its values.
	write *write
	// From passed on, deposits are hurried. From expired on, a failed attempt is not retried.
	passed, expired bool
	// current is the wait for deposits in progress, or nil.
	current *depositing
}

// newDepositDeadline leaves an election timeout for the rest. It returns nil for a request that
// cannot have a deposit.
func newDepositDeadline(o *write) *depositDeadline {
	cfg := &o.r.cfg
	if o.revoke != nil || o.size < int64(cfg.DepositBytes) || !cfg.deposits() {
		return nil
	}
	l := &depositDeadline{write: o}
	reserve := min(cfg.ElectionTimeout, cfg.RequestTimeout/2)
	cfg.After(max(cfg.RequestTimeout-reserve-o.timeUsed(), 0), func() {
		// With slack the node itself is slow, and the request gets more time.
		if cfg.Slack() == 0 && l.pass() {
			cfg.After(reserve/2, l.rejectUncommitted)
		}
	})
	return l
}

// pass hurries the deposits from now on, and reports whether the write is still under way.
func (l *depositDeadline) pass() (underWay bool) {
	l.mu.Lock()
	l.passed = true
	d, o := l.current, l.write
	l.mu.Unlock()
	if d != nil {
		d.hurry()
	}
	return o != nil
}

// rejectUncommitted ends the write if it has no effect so far. Otherwise it
// tries again, because the write may be about to begin an attempt.
func (l *depositDeadline) rejectUncommitted() {
	l.mu.Lock()
	o, d := l.write, l.current
	l.mu.Unlock()
	if o == nil || o.r.cfg.Slack() > 0 {
		return
	}
	l.expire()
	if d != nil {
		d.giveUp()
	}
	o.exec(func() {
		if o.hasEnded() {
			return
		}
		if !o.cancelBeforeCommit() {
			o.r.cfg.After(maxBackoff, l.rejectUncommitted)
		} else if o.leave() {
			o.done(nil, errNoTimeLeft)
		}
	})
}

func (l *depositDeadline) expire() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.expired = true
}

func (l *depositDeadline) hasExpired() bool {
	if l == nil {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.expired
}

// watch applies the deadline to a wait, and reports whether it has passed already.
func (l *depositDeadline) watch(d *depositing) (passed bool) {
	if l == nil {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.current = d
	return l.passed
}

// stop takes the end of the write.
func (l *depositDeadline) stop() {
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.write = nil
}
