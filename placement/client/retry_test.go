package client

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

func TestWhileNotServing(t *testing.T) {
	const notServing, compacted = placementpb.RefusalReason_REFUSAL_REASON_NOT_SERVING, placementpb.RefusalReason_REFUSAL_REASON_COMPACTED
	type reasons = []placementpb.RefusalReason
	for name, c := range map[string]struct {
		// refusals answer the attempts in turn. A further attempt gets no answer.
		refusals            reasons
		timeout             time.Duration
		want                error
		attempts, withdrawn int
	}{
		"another refusal":      {reasons{notServing, notServing, compacted}, background.Forever, nil, 3, 0},
		"timeout in a pause":   {reasons{notServing, notServing, compacted}, RetryPause * 3 / 2, context.DeadlineExceeded, 2, 0},
		"timeout of an answer": {reasons{notServing}, time.Second, context.DeadlineExceeded, 2, 1},
		"stopped":              {nil, background.Forever, context.Canceled, 1, 1},
	} {
		bubble.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			attempts, withdrawn := 0, 0
			var err error
			background.Run(ctx, func(task *background.Task) {
				_, err = WhileNotServing(task, c.timeout, func(done func(*placementpb.AlarmResult, error)) func() {
					if attempts++; attempts <= len(c.refusals) {
						done(&placementpb.AlarmResult{Refused: true, Reason: c.refusals[attempts-1]}, nil)
					}
					return func() { withdrawn++ }
				})
			})
			if !errors.Is(err, c.want) || attempts != c.attempts || withdrawn != c.withdrawn {
				t.Errorf("%s: %v after %d attempts, %d withdrawn", name, err, attempts, withdrawn)
			}
		})
	}
}
