package host

import (
	"context"
	"errors"
	"testing"

	"github.com/hawser-kv/hawser/range/snapshot"
)

type busyError struct{ error }

func (busyError) ReceiverBusy() bool { return true }
func (busyError) Unconnected() bool  { return false }

func TestOnlySnapshotsWithoutProgressAreStuck(t *testing.T) {
	const never = 0
	refused := errors.New("no space left on device")
	failing := func(err error) func(int) (int64, error) { return func(int) (int64, error) { return 100, err } }
	for name, tc := range map[string]struct {
		// attempt returns what the current one has sent before a review, and its error if it has ended.
		attempt       func(review int) (int64, error)
		voter, paused bool
		stuckAt       int
	}{
		"queued":                {attempt: func(int) (int64, error) { return 0, nil }},
		"slow":                  {attempt: func(i int) (int64, error) { return int64(i / 10), nil }},
		"paced very slowly":     {attempt: failing(nil), paused: true},
		"a long installation":   {attempt: func(int) (int64, error) { return 256 << 20, nil }},
		"a busy receiver":       {attempt: failing(busyError{refused})},
		"a key that looks busy": {attempt: failing(errors.New(`range from "too many snapshots": I/O error`)), stuckAt: failingReviews},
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
			o.Paused.Store(tc.paused)
			s.mu.sending[1] = []*OutgoingSnapshot{o}
			s.review(s.recipients()[0], !tc.voter, false)
			if stuck, _ := s.Findings(); len(stuck) > 0 {
				got = i
			}
		}
		if got != tc.stuckAt {
			t.Errorf("%s: stuck at review %d, want %d", name, got, tc.stuckAt)
		}
	}
}

// The voter must stay stuck between the attempts, or it would never be repaired.
func TestSilentSnapshotIsRepeatedUntilOneArrives(t *testing.T) {
	s, attempts := newSnapshots(&Host{}, nil), 0
	begin := func() *OutgoingSnapshot {
		o := &OutgoingSnapshot{Group: 1, Replica: 4, s: s}
		o.OnGiveUp(func() {})
		o.sent.Store(100)
		s.mu.sending[1], attempts = []*OutgoingSnapshot{o}, attempts+1
		return o
	}
	o := begin()
	for i := 1; i <= 5*patientReviews; i++ {
		if _, cancels := s.review(s.recipients()[0], false, false); len(cancels) > 0 {
			s.endedLocked(o, context.Canceled)
			o = begin()
		}
		if stuck, delivered := s.Findings(); (len(stuck) > 0) != (i > patientReviews) || len(delivered) > 0 {
			t.Fatalf("review %d: stuck %v, delivered %v", i, stuck, delivered)
		}
	}
	clear(s.mu.sending)
	s.endedLocked(o, nil)
	if stuck, delivered := s.Findings(); attempts != 3 || len(stuck) > 0 || len(delivered) != 1 {
		t.Errorf("after %d attempts: stuck %v, delivered %v", attempts, stuck, delivered)
	}
	if _, delivered := s.Findings(); len(delivered) > 0 {
		t.Errorf("reported again: %v", delivered)
	}
}

func TestReceiverThatAnswersAgainIsNotSilent(t *testing.T) {
	s, o := newSnapshots(&Host{}, nil), &OutgoingSnapshot{Group: 1, Replica: 4}
	o.sent.Store(100)
	s.mu.sending[1] = []*OutgoingSnapshot{o}
	for range 2 * patientReviews {
		s.review(s.recipients()[0], false, false)
	}
	clear(s.mu.sending)
	s.endedLocked(o, context.Canceled)
	s.endedLocked(&OutgoingSnapshot{Group: 1, Replica: 4}, snapshot.ErrPending)
	s.review(s.recipients()[0], false, false)
	if stuck, _ := s.Findings(); len(stuck) > 0 {
		t.Errorf("stuck: %v", stuck)
	}
}

func TestRefusalsOfRelease050AreUnderstood(t *testing.T) {
	for _, text := range []string{
		"snapshot: the span is another replica's here",
		"snapshot: a large deletion of the span is still being written out",
		"host: an earlier replica of the range is not erased yet",
	} {
		if !waitsForAnotherReplica("rpc error: code = FailedPrecondition desc = " + text) {
			t.Errorf("%q counts as a failure", text)
		}
	}
}
