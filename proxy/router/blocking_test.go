package router

import (
	"testing"
)

// An answer may come when its request has ended and another one has the caller.
func TestLateAnswerReachesNobody(t *testing.T) {
	r := newWorld(t, 1).router
	var late []func(int, error)
	for i := range 10 {
		got, err := block(t.Context(), r, false, func(t *task) (int, error) {
			return await(t, func(done func(int, error)) func() {
				for _, old := range late {
					old(-1, nil)
				}
				late = append(late, done)
				go done(i, nil)
				return nil
			})
		})
		if got != i || err != nil {
			t.Fatalf("request %d got %d, %v", i, got, err)
		}
	}
}

// What was said of the end of one request does not wake the next one.
func TestCallerIsNotWokenForNothing(t *testing.T) {
	c := newWorld(t, 1).router.newCaller(t.Context(), false)
	c.wake()
	c.recycle()
	if len(c.woken) != 0 {
		t.Error("the next request is woken")
	}
}
