package standby

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/hawser-kv/hawser/tests/support/bubble"
)

func TestCallersShareOnlyAQueryThatBeginsAfterThem(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		queries, answer := 0, make(chan struct{})
		s := shared[int]{query: func(context.Context) (int, error) {
			queries++
			<-answer
			return queries, nil
		}}
		ask := func(want int) {
			if got, err := s.get(t.Context()); got != want || err != nil {
				t.Errorf("got the result of query %d, want %d: %v", got, want, err)
			}
		}
		go ask(1)
		synctest.Wait()
		for range 100 {
			go ask(2)
		}
		synctest.Wait()
		close(answer)
		synctest.Wait()
		ask(3)
	})
}
