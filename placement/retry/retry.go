// Package retry repeats a request to the sequencer while none is serving, as during an election
// or a transfer.
package retry

import (
	"context"
	"time"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Pause separates two attempts.
const Pause = 20 * time.Millisecond

// Answer is an answer of the sequencer that may be a refusal.
type Answer interface {
	GetRefused() bool
	GetReason() placementpb.RefusalReason
}

// WhileNotServing sends an idempotent request until a serving sequencer answers it. The answer
// may be a refusal for another reason. Errors are those of send and of background.Await.
func WhileNotServing[T Answer](t *background.Task, timeout time.Duration, send func(done func(T, error)) (withdraw func())) (T, error) {
	var none T
	for left := t.Countdown(timeout); left() > 0; {
		answer, err := background.Await(t, left(), send)
		if err != nil {
			return none, err
		}
		if !answer.GetRefused() || answer.GetReason() != placementpb.RefusalReason_REFUSAL_REASON_NOT_SERVING {
			return answer, nil
		}
		if !t.Sleep(Pause) {
			return none, context.Canceled
		}
	}
	return none, context.DeadlineExceeded
}
