package follow

import (
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/expbackoff"
)

const (
	firstBackoff, maxBackoff = time.Second, 30 * time.Second
	// maxRestFactor bounds a pause in multiples of the time for which the source has worked.
	maxRestFactor = 8
	// calmPeriod ends a series.
	calmPeriod = time.Minute
)

// backoff spaces out work that is costly for the source. The pause doubles as long as the work is
// needed again within calmPeriod. The zero value allows the work at once.
type backoff struct {
	pause time.Duration
	due   time.Time
}

// worked notes work that has lasted from began until now, and has kept the source busy for cost.
func (b *backoff) worked(began, now time.Time, cost time.Duration) {
	if began.Sub(b.due) > calmPeriod {
		b.pause = 0
	}
	b.pause = expbackoff.NextPause(b.pause, max(firstBackoff, cost), max(maxBackoff, maxRestFactor*cost))
	b.due = now.Add(b.pause)
}

// left returns the rest of the pause. A clock that is set back does not make it longer than a pause.
func (b *backoff) left(now time.Time) time.Duration { return min(max(b.due.Sub(now), 0), b.pause) }

// backoffs outlast a session. Each is for one task at a time.
type backoffs struct{ load, auth, apply backoff }

// rest waits out a pause within the session, so that the lag, the reports and the fences stay current.
func (s *Session) rest(t *background.Task, b *backoff) error {
	left := b.left(t.Now())
	if left == 0 {
		return nil
	}
	s.resting.Store(true)
	defer s.resting.Store(false)
	if !s.Pause(t, left) {
		return ErrEnded
	}
	return nil
}
