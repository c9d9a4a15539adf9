package admission

import (
	"testing"
	"time"
)

// A write's timeout begins when it is admitted, so the host's burst must wait before that.
func TestABurstOfTheHostNeverTimesOut(t *testing.T) {
	const requestTimeout = 7 * time.Second
	for _, perSecond := range []int64{50, 200, 20_000} {
		r := put("host", 1, 10)
		r.Origin = InProcess
		m := &model{bytesPerSecond: perSecond * r.cost, delay: 50 * time.Millisecond}
		c := m.node(Config{})
		puts := 3000 + 5*perSecond
		var served int64
		var slowest, last time.Duration
		for range puts {
			ticket := submit(t, c, r)
			ticket.WhenDecided(func(err error) {
				if err != nil {
					t.Fatal(err)
				}
				m.free = max(m.free, m.now) + time.Second/time.Duration(perSecond)
				latency := m.free - m.now + m.delay
				slowest = max(slowest, latency)
				m.after(latency, func() {
					ticket.Done(true)
					served++
					last = m.now
				})
			})
		}
		m.run(2 * time.Minute)
		if ideal := time.Duration(puts) * time.Second / time.Duration(perSecond); served != puts || slowest >= requestTimeout || last > ideal*5/4 {
			t.Errorf("at %d a second: %d of %d puts took %v, and the slowest %v after its admission", perSecond, served, puts, last, slowest)
		}
	}
}
