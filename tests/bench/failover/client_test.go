package failover

import (
	"errors"
	"testing"
	"time"
)

// TestClientNoticesPauses: a pause is from the first put without a good answer to the next good one.
func TestClientNoticesPauses(t *testing.T) {
	c := &client{}
	c.sent()
	c.waiting = c.waiting.Add(-time.Minute) // it was sent long ago
	c.answered(errors.New("late"))
	c.sent()
	if c.wellSince(time.Now().Add(-time.Hour), 0) {
		t.Error("all is well while puts fail")
	}
	c.answered(nil)
	if longest := c.noticed(); longest < time.Minute {
		t.Errorf("the pause is %v", longest)
	}
	if !c.wellSince(time.Now().Add(-time.Hour), 0) || c.wellSince(time.Now().Add(-time.Hour), time.Minute) {
		t.Error("all is well from the answer on")
	}
	c.reset()
	if longest := c.noticed(); longest != 0 {
		t.Errorf("after a reset: %v", longest)
	}
}
