package host

import (
	"errors"
	"testing"

	"github.com/hawser-kv/hawser/range/snapshot"
	"github.com/hawser-kv/hawser/range/transport"
)

func TestOnlySnapshotsWithoutProgressAreStuck(t *testing.T) {
	const never = 0
	refused := errors.New("no space left on device")
	failing := func(err error) func(int) (int64, error) { return func(int) (int64, error) { return 100, err } }
	for name, tc := range map[string]struct {
		// attempt returns what the current one has sent before a review, and its error if it has ended.
		attempt func(review int) (int64, error)
		voter   bool
		stuckAt int
	}{
		"queued":                {attempt: func(int) (int64, error) { return 0, nil }},
		"slow":                  {attempt: func(i int) (int64, error) { return int64(i / 10), nil }},
		"a long installation":   {attempt: func(int) (int64, error) { return 256 << 20, nil }},
		"a busy receiver":       {attempt: failing(transport.ErrTooManySnapshots)},
		"a voter lacks a split": {attempt: failing(snapshot.ErrOverlap), voter: true},
		"a blocked learner":     {attempt: failing(snapshot.ErrOverlap), stuckAt: patientReviews},
		"refused":               {attempt: failing(refused), voter: true, stuckAt: failingReviews},
		"silent":                {attempt: failing(nil), stuckAt: patientReviews + 1},
		"recovered": {attempt: func(i int) (int64, error) {
			if i <= minFailures {
				return 100, refused
			}
			return int64(i) << 20, nil
		}},
	} {
		s, got := newSnapshots(&Host{}, nil), never
		o := &OutgoingSnapshot{Group: 1, Replica: 4}
		for i := 1; i < 200 && got == never; i++ {
			sent, err := tc.attempt(i)
			if o.sent.Store(sent); err != nil {
				s.endedLocked(o, err)
				o = &OutgoingSnapshot{Group: 1, Replica: 4}
			}
			s.mu.sending[1] = []*OutgoingSnapshot{o}
			if s.review(s.recipients()[0], !tc.voter); len(s.Stuck()) > 0 {
				got = i
			}
		}
		if got != tc.stuckAt {
			t.Errorf("%s: stuck at review %d, want %d", name, got, tc.stuckAt)
		}
	}
}
