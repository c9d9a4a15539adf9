package router

import (
	"errors"
	"testing"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// losingSequencer loses its first answer.
type losingSequencer struct {
	Sequencer
	calls int
}

func (s *losingSequencer) ChangeAuth(_ string, _ *placementpb.AuthChange, done func(*placementpb.AuthResult, error)) func() {
	if s.calls++; s.calls == 1 {
		done(nil, errors.New("connection lost"))
	} else {
		done(&placementpb.AuthResult{}, nil)
	}
	return func() {}
}

func TestOnlyAQueryIsRepeatedWhenItsAnswerIsLost(t *testing.T) {
	for change, want := range map[*placementpb.AuthChange]error{nil: nil, {}: ErrUnknownFate} {
		r := newWorld(t, 1).router
		r.cfg.Sequencer, r.cfg.After = &losingSequencer{Sequencer: r.cfg.Sequencer}, background.System{}.After
		if _, err := r.ChangeAuth(t.Context(), "", change); !errors.Is(err, want) {
			t.Errorf("change %v: got %v, want %v", change, err, want)
		}
	}
}
