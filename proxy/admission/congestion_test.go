package admission

import (
	"testing"
	"time"
)

func TestAFullLinkRejectsRequestsBeforeTheyWouldTimeOut(t *testing.T) {
	for _, capacity := range []int64{500e3, 50e6} {
		m := &model{bytesPerSecond: capacity, delay: 20 * time.Millisecond, linkFull: true}
		var heavy, quiet load
		for range 3 {
			c := m.node(Config{})
			m.loop(c, put("heavy", 1, 16<<10), 200, &heavy)
			m.loop(c, put("quiet", 2, 100), 1, &quiet)
		}
		m.run(30 * time.Second)
		if queue := m.free - m.now; queue > 2*time.Second || quiet.slowest > 2*time.Second || quiet.rejected > 0 {
			t.Errorf("at %d B/s the queue takes %s, and the quiet clients see %+v", capacity, queue, quiet)
		}
		if rate := heavy.cost / 30; rate < capacity*8/10 {
			t.Errorf("the clients get %d of %d B/s", rate, capacity)
		}
	}
}
