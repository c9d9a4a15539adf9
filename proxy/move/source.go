package move

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/expbackoff"
	"github.com/hawser-kv/hawser/proxy/standby"
)

var errLost = errors.New("the source has lost revisions")

// link is a follower's connection to the source, which a fence does not stop. It is made when it is needed.
type link struct {
	lasts    context.Context
	sourceID uint64
	// connecting lets one caller connect while the others wait.
	connecting turns
	timeout    time.Duration
	// reached is a revision that the source has had.
	reached atomic.Int64

	mu      sync.Mutex
	dial    func() (standby.Reader, error)
	current *connection
}

type connection struct {
	standby.Reader
	// identified is set, with the fields below, once the source has said who it is.
	identified, hawser bool
	// ordered is set if its progress notifications never overtake events.
	ordered bool
}

// ordersProgress reports whether a source sends a progress notification only after all earlier events. Kubernetes
// relies on the same versions of etcd for that.
func ordersProgress(id standby.SourceIdentity) bool {
	var minor, patch int
	if _, err := fmt.Sscanf(id.Version, "3.%d.%d", &minor, &patch); id.Hawser || err != nil || id.Proxy {
		return id.Hawser
	}
	return minor > 5 || minor == 5 && patch >= 13 || minor == 4 && patch >= 31
}

// use replaces the way to the source, and ends the calls under way. nil forgets the credentials.
func (l *link) use(dial func() (standby.Reader, error)) {
	l.mu.Lock()
	old := l.current
	l.dial = dial
	l.mu.Unlock()
	l.drop(old)
}

// drop closes a connection, so that the next call chooses a member again.
func (l *link) drop(c *connection) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if c != nil && l.current == c {
		l.current = nil
		background.RuntimeOf(l.lasts).Go(c.Close)
	}
}

// candidate returns the current connection, which may not be identified yet. Dialling does not block.
func (l *link) candidate() (*connection, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.lasts.Err(); l.current != nil || err != nil {
		return l.current, err
	}
	source, err := l.dial()
	if err == nil {
		l.current = &connection{Reader: source}
	}
	return l.current, err
}

// connect returns the current connection, or makes one. A TLS handshake that outlasts the call goes on for the next.
func (l *link) connect(ctx context.Context, t *background.Task) (*connection, error) {
	end, err := l.connecting.Take(ctx)
	if err != nil {
		return nil, err
	}
	defer end()
	c, err := l.candidate()
	if err != nil || c.identified {
		return c, err
	}
	id, err := c.Identify(t)
	if errors.Is(err, expbackoff.ErrConnecting) {
		return nil, err
	}
	if err == nil && id.ClusterID != l.sourceID {
		err = errors.New("the source has been replaced")
	}
	if err = cmp.Or(err, l.lasts.Err()); err != nil {
		l.drop(c)
		return nil, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.current != c {
		return nil, errors.New("the source's settings have changed")
	}
	c.identified, c.hawser, c.ordered = true, id.Hawser, ordersProgress(id)
	return c, nil
}

// call runs f as a task, which is what a follower's source expects.
func (l *link) call(ctx context.Context, f func(*background.Task, *connection) error) error {
	err := context.Canceled // unless the task runs
	background.RuntimeOf(ctx).Run(ctx, func(t *background.Task) {
		var c *connection
		if c, err = l.connect(ctx, t); err == nil {
			err = f(t, c)
		}
	})
	return err
}

// filters reports whether the source is known to allow a backfill of some keys only.
func (l *link) filters() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.current != nil && l.current.ordered
}

// reach notes that the source has had a revision.
func (l *link) reach(revision int64) {
	for known := l.reached.Load(); known < revision && !l.reached.CompareAndSwap(known, revision); {
		known = l.reached.Load()
	}
}

// revision returns the source's current one, unless that is below one that it has had.
func (l *link) revision(t *background.Task, c *connection) (int64, error) {
	known := l.reached.Load()
	revision, err := c.Revision(t)
	if err == nil && revision < known {
		return 0, errLost
	}
	l.reach(revision)
	return revision, err
}

// SourceRevision returns the source's current revision.
func (m *Move) SourceRevision(ctx context.Context) (revision int64, err error) {
	l := &m.history.link
	err = l.call(ctx, func(t *background.Task, c *connection) (err error) {
		if revision, err = l.revision(t, c); err != nil && ctx.Err() == nil {
			l.drop(c)
		}
		return err
	})
	return revision, err
}
