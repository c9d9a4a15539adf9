package ingest

import (
	"cmp"
	"context"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/expbackoff"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/router"
)

// Timeout bounds the wait for one request to the sequencer, and for one read.
const Timeout = 15 * time.Second

// The pause before a request is repeated doubles between these bounds.
const (
	minPause = time.Millisecond
	maxPause = 50 * time.Millisecond
)

// Run waits for the result of a request.
func Run(t *background.Task, r *router.Router, req *mvcc.Request) (*mvcc.Result, error) {
	return background.Await(t, Timeout, func(done func(*mvcc.Result, error)) func() { return r.Start(req, t.Group().Exec, done) })
}

// Answer is the sequencer's to any request.
type Answer interface {
	GetReason() placementpb.RefusalReason
}

// Repeat sends a request until the sequencer judges it.
func Repeat[T Answer](t *background.Task, send func(done func(T, error)) (withdraw func())) (res T, _ error) {
	err := KeepTrying(t, func(left time.Duration) (again bool, err error) {
		res, err = background.Await(t, left, send)
		reason := res.GetReason()
		return reason == placementpb.RefusalReason_REFUSAL_REASON_BUSY || reason == placementpb.RefusalReason_REFUSAL_REASON_NOT_SERVING, err
	})
	return res, err
}

// KeepTrying calls try for as long as that asks for it, with what is left of one Timeout. When that has
// passed, it returns try's error or else context.DeadlineExceeded.
func KeepTrying(t *background.Task, try func(left time.Duration) (again bool, _ error)) error {
	left := t.Countdown(Timeout)
	for pause := minPause; ; pause = expbackoff.NextPause(pause, minPause, maxPause) {
		switch again, err := try(left()); {
		case !again:
			return err
		case left() <= pause:
			return cmp.Or(err, context.DeadlineExceeded)
		case !t.Sleep(pause):
			return context.Canceled
		}
	}
}
