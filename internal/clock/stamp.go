package clock

import "time"

// Stamp is one moment in both times. Origin is 0 if the server had no steady time.
type Stamp struct {
	Date    time.Time
	Origin  int64
	Elapsed time.Duration
}

// Within reports whether s is at most ttl away from now. The steady time decides if they share one,
// and otherwise the date.
func (s Stamp) Within(ttl time.Duration, now Stamp) bool {
	if s.Origin != 0 && s.Origin == now.Origin {
		return (now.Elapsed - s.Elapsed).Abs() <= ttl
	}
	// A steady time that was too old to give way ended before the present one began, whatever its dates say.
	if s.Elapsed >= adoptWithin && now.Elapsed > ttl {
		return false
	}
	return now.Date.Sub(s.Date).Abs() <= ttl
}
