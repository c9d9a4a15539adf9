package relay

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/follow"
)

// link is a follower's connection to the source, which a fence does not stop. It is made when it is needed.
type link struct {
	lasts    context.Context
	sourceID uint64
	// connecting lets one caller connect while the others wait.
	connecting Turns
	timeout    time.Duration

	mu      sync.Mutex
	dial    func() (follow.Source, error)
	current *connection
}

type connection struct {
	follow.Source
	hawser bool
}

// use replaces the way to the source, and ends the calls under way. nil forgets the credentials.
func (l *link) use(dial func() (follow.Source, error)) {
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
		go c.Close()
	}
}

func (l *link) connect(t *background.Task) (*connection, error) {
	end, err := l.connecting.Take(t.Context())
	if err != nil {
		return nil, err
	}
	defer end()
	l.mu.Lock()
	c, dial := l.current, l.dial
	l.mu.Unlock()
	if err := l.lasts.Err(); c != nil || err != nil {
		return c, err
	}
	source, err := dial()
	if err != nil {
		return nil, err
	}
	id, err := source.Identify(t)
	if err == nil && id.ClusterID != l.sourceID {
		err = errors.New("the source has been replaced")
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if err = cmp.Or(err, l.lasts.Err()); err != nil {
		go source.Close()
		return nil, err
	}
	l.current = &connection{source, id.Hawser}
	return l.current, nil
}

// call runs f as a task, which is what a follower's source expects.
func (l *link) call(ctx context.Context, f func(*background.Task, *connection) error) error {
	err := context.Canceled // unless the task runs
	background.Run(ctx, func(t *background.Task) {
		var c *connection
		if c, err = l.connect(t); err == nil {
			err = f(t, c)
		}
	})
	return err
}

// Revision returns the source's current one.
func (l *link) Revision(ctx context.Context) (revision int64, err error) {
	err = l.call(ctx, func(t *background.Task, c *connection) (err error) {
		if revision, err = c.Revision(t); err != nil && ctx.Err() == nil {
			l.drop(c)
		}
		return err
	})
	return revision, err
}
