package clock

import "time"

// Expiry decides which dates have expired. It ignores a forward jump of the date for one to two retention
// periods, so a clock that is set wrong deletes nothing early. The zero value believes the first date.
type Expiry struct{ older, newer anchor }

// anchor is a date, and the server's own clock then.
type anchor struct{ date, local time.Time }

// Cutoff returns the date of one retention period ago, or an earlier one.
func (e *Expiry) Cutoff(date, now time.Time, retention time.Duration) time.Time {
	present := anchor{date.Round(0), now}
	switch {
	case e.newer.local.IsZero():
		*e = Expiry{present, present}
	case now.Sub(e.newer.local) >= retention:
		*e = Expiry{e.newer, present}
	}
	if expected := e.older.date.Add(now.Sub(e.older.local)); expected.Before(present.date) {
		return expected.Add(-retention)
	}
	return present.date.Add(-retention)
}
