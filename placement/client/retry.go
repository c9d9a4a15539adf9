package client

import (
	"context"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// This file repeats a request to the sequencer while none is serving, as during an election
// or a transfer.

// RetryPause separates two attempts.
const RetryPause = 20 * time.Millisecond

// Refusable is an answer of the sequencer that may be a refusal.
type Refusable interface {
	GetRefused() bool
	GetReason() placementpb.RefusalReason
}

// WhileNotServing sends an idempotent request until a serving sequencer answers it. The answer
// may be a refusal for another reason. Errors are those of send and of background.Await.
func WhileNotServing[T Refusable](t *background.Task, timeout time.Duration, send func(done func(T, error)) (withdraw func())) (T, error) {
	var none T
	for left := t.Countdown(timeout); left() > 0; {
		answer, err := background.Await(t, left(), send)
		if err != nil {
			return none, err
		}
		if !answer.GetRefused() || answer.GetReason() != placementpb.RefusalReason_REFUSAL_REASON_NOT_SERVING {
			return answer, nil
		}
		if !t.Sleep(RetryPause) {
			return none, context.Canceled
		}
	}
	return none, context.DeadlineExceeded
}
