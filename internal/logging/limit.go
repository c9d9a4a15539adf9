package logging

import (
	"maps"
	"sync"
	"time"
)

// This file keeps a repeated event from flooding the log. It reads no clock: the caller
// passes the time.

// maxKeys bounds a Limiter's memory, since keys often come from peers or clients.
const maxKeys = 1000

// Limiter allows one log line per key and interval. It is safe for concurrent use, and must not be
// copied after its first use.
//
// It exists beside zap's sampler and x/time/rate because those neither count the suppressed lines
// for the caller nor keep an exact, bounded set of keys.
type Limiter struct {
	// Interval is the minimum time between two lines with the same key.
	Interval time.Duration
	// MaxLines, if positive, is the most keys that get a line in one interval. Set it where a
	// remote party chooses the keys. Otherwise the first event of a key always gets a line.
	MaxLines int

	mu struct {
		sync.Mutex
		keys map[string]entry
	}
}

type entry struct {
	logged     time.Time
	suppressed int
}

// Allow reports whether an event should be logged.
func (l *Limiter) Allow(key string, now time.Time) bool {
	_, ok := l.AllowCounted(key, now)
	return ok
}

// AllowCounted is Allow that also returns how many events of the key were suppressed since its
// last line.
func (l *Limiter) AllowCounted(key string, now time.Time) (suppressed int, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	e, known := l.mu.keys[key]
	if known && now.Sub(e.logged) < l.Interval {
		e.suppressed++
		l.mu.keys[key] = e
		return 0, false
	}
	if !known && !l.makeSpaceLocked(now) {
		return 0, false
	}
	l.mu.keys[key] = entry{logged: now}
	return e.suppressed, true
}

// makeSpaceLocked reports whether a new key may be added.
func (l *Limiter) makeSpaceLocked(now time.Time) bool {
	if l.mu.keys == nil {
		l.mu.keys = make(map[string]entry)
	}
	limit := maxKeys
	if l.MaxLines > 0 {
		limit = min(l.MaxLines, maxKeys)
	}
	if len(l.mu.keys) >= limit {
		maps.DeleteFunc(l.mu.keys, func(_ string, e entry) bool { return now.Sub(e.logged) >= l.Interval })
	}
	if len(l.mu.keys) >= limit && l.MaxLines <= 0 {
		clear(l.mu.keys)
	}
	return len(l.mu.keys) < limit
}
