package clock

import "time"

// Local returns what the server's own clock read at a stored date, given both clocks at present. The time
// since the result is then measured on the monotonic clock. A date in the future counts as the present.
func Local(stored, date, now time.Time) time.Time { return now.Add(-max(date.Sub(stored), 0)) }
