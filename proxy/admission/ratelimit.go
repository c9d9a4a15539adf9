package admission

import (
	"sync"
	"time"
)

// This file has the token buckets of one user or tenant. The work of a call is known only when it
// has run, so the buckets can go into debt. They read no clock.

// ProbesPerSecond health checks pass whatever the limits.
const ProbesPerSecond = 100

// UserRate is the token buckets of one user. Each holds one second's worth. It is safe for concurrent use.
type UserRate struct {
	// limiter counts the rejections.
	limiter *UserLimiter

	mu                      sync.Mutex
	at                      time.Time
	requests, bytes, probes bucket
	// events has the rate of bytes again. So a list delays no event, and no event has a request rejected.
	events bucket
}

// bucket has no limit if perSecond is 0.
type bucket struct{ perSecond, spent float64 }

// newRate returns full buckets. A rate of 0 is no limit.
func (l *UserLimiter) newRate(requestsPerSecond, bytesPerSecond int64) *UserRate {
	return &UserRate{
		limiter:  l,
		requests: bucket{perSecond: float64(requestsPerSecond)}, bytes: bucket{perSecond: float64(bytesPerSecond)},
		probes: bucket{perSecond: ProbesPerSecond}, events: bucket{perSecond: float64(bytesPerSecond)},
	}
}

func (b *UserRate) advance(now time.Time) {
	if elapsed := now.Sub(b.at).Seconds(); elapsed > 0 {
		b.at = now
		for _, one := range [...]*bucket{&b.requests, &b.bytes, &b.probes, &b.events} {
			one.spent = max(one.spent-elapsed*one.perSecond, 0)
		}
	}
}

// Admit charges a request of so many bytes, unless the user is over a limit. Its size does not
// decide, so a request above the limit passes too, and later ones wait until it is paid off.
func (b *UserRate) Admit(now time.Time, bytes int) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch b.advance(now); {
	case b.requests.perSecond > 0 && b.requests.spent+1 > b.requests.perSecond:
		b.limiter.CountRejection(LimitRequests)
	case b.CountsBytes() && b.bytes.spent >= b.bytes.perSecond:
		b.limiter.CountRejection(LimitBytes)
	default:
		b.requests.spent++
		b.bytes.spent += float64(bytes)
		return true
	}
	return false
}

// CountsBytes reports whether sizes matter.
func (b *UserRate) CountsBytes() bool { return b.bytes.perSecond > 0 }

// TakeProbe reports whether a health check is free.
func (b *UserRate) TakeProbe(now time.Time) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.advance(now); b.probes.spent+1 > b.probes.perSecond {
		return false
	}
	b.probes.spent++
	return true
}

// Spend charges work that has been done.
func (b *UserRate) Spend(now time.Time, requests, bytes int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.advance(now)
	b.requests.spent += float64(requests)
	b.bytes.spent += float64(bytes)
}

// SpendEvents charges watch events that are sent.
func (b *UserRate) SpendEvents(now time.Time, bytes int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.advance(now)
	b.events.spent += float64(bytes)
}

// Pause returns how long a snapshot waits before its next response, at most a second. It goes on when half of
// the bytes are free, which leaves the other half to requests.
func (b *UserRate) Pause(now time.Time) time.Duration { return b.pause(now, &b.bytes, 0.5) }

// PauseEvents returns how long watch events wait for earlier ones to be paid off, at most a second.
func (b *UserRate) PauseEvents(now time.Time) time.Duration { return b.pause(now, &b.events, 1) }

// pause returns the time until only so many seconds' worth of a bucket are spent.
func (b *UserRate) pause(now time.Time, of *bucket, seconds float64) time.Duration {
	if of.perSecond == 0 {
		return 0
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.advance(now)
	return time.Duration(min(max(of.spent/of.perSecond-seconds, 0), 1) * float64(time.Second))
}
