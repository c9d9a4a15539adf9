package clusterclock

import "time"

// Convert applies Clock.Date or Clock.Steady as a component was given it. nil stands for the wall clock.
func Convert(to func(time.Time) time.Time, now time.Time) time.Time {
	if to == nil {
		return now.Round(0)
	}
	return to(now)
}

// Local returns what the server's own clock read at a stored date, given both clocks at present. The time
// since the result is then measured on the monotonic clock. A date in the future counts as the present.
func Local(stored, date, now time.Time) time.Time { return now.Add(-max(date.Sub(stored), 0)) }
