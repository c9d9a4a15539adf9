package move

import (
	"context"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/expbackoff"
	"github.com/hawser-kv/hawser/proxy/standby"
)

// slowSource is still connecting when its first call ends.
type slowSource struct {
	standby.Reader
	called bool
	closed chan struct{}
}

func (s *slowSource) Identify(*background.Task) (standby.SourceIdentity, error) {
	if !s.called {
		s.called = true
		return standby.SourceIdentity{}, expbackoff.ErrConnecting
	}
	return standby.SourceIdentity{}, nil
}

func (s *slowSource) Close() { close(s.closed) }

func TestASlowHandshakeServesTheNextCaller(t *testing.T) {
	h := newHistory(t.Context(), 0, time.Minute)
	defer h.close()
	var sources []*slowSource
	dial := func() (standby.Reader, error) {
		s := &slowSource{closed: make(chan struct{})}
		sources = append(sources, s)
		return s, nil
	}
	call := func(ctx context.Context) error {
		return h.call(ctx, func(*background.Task, *connection) error { return nil })
	}
	// The second round changes the settings, which must end the first handshake.
	for range 2 {
		h.use(dial)
		if call(t.Context()) == nil {
			t.Fatal("the first call has succeeded")
		}
	}
	<-sources[0].closed
	if err := call(t.Context()); err != nil || len(sources) != 2 {
		t.Errorf("the next call ended with %v after %d dials, want 2", err, len(sources))
	}
}
