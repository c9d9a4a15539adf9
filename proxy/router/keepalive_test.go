package router

import (
	"errors"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

// slowRevoke is a sequencer that revokes a lease until a time, and then answers last, if that is not nil.
type slowRevoke struct {
	Sequencer
	until time.Time
	last  *placementpb.LeaseAnswer
}

func (s slowRevoke) KeepLeaseAlive(_ int64, done func(*placementpb.LeaseAnswer, error)) func() {
	if time.Now().Before(s.until) {
		done(&placementpb.LeaseAnswer{Refused: true, Reason: placementpb.RefusalReason_REFUSAL_REASON_LEASE_CLOSED}, nil)
	} else if s.last != nil {
		done(s.last, nil)
	}
	return func() {}
}

func TestKeepAliveOutlastsARevokeButNotASilentSequencer(t *testing.T) {
	for want, last := range map[error]*placementpb.LeaseAnswer{
		mvcc.ErrLeaseNotFound: {Refused: true, Reason: placementpb.RefusalReason_REFUSAL_REASON_LEASE_NOT_FOUND},
		ErrTimeout:            nil,
	} {
		bubble.Test(t, func(t *testing.T) {
			revoke := slowRevoke{until: time.Now().Add(time.Minute), last: last}
			r := newRouter(Config{Ranges: fakeRanges{}, Sequencer: revoke})
			if _, err := r.KeepLeaseAlive(t.Context(), 1); !errors.Is(err, want) || time.Now().Before(revoke.until) {
				t.Errorf("%v, %v before the revoke ends; want %v", err, time.Until(revoke.until), want)
			}
		})
	}
}
