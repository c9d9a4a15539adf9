package harness

import (
	"context"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/status"
)

// A client pauses for one to two times backoff after a failure.
const backoff = 50 * time.Millisecond

// Counts are the outcomes of a load's calls.
type Counts struct {
	Operations int
	// Bytes are those of the values written or of the responses read.
	Bytes int
	// Failures counts the failed calls by message.
	Failures map[string]int
}

// Add adds other counts to these.
func (c *Counts) Add(other Counts) {
	c.Operations, c.Bytes = c.Operations+other.Operations, c.Bytes+other.Bytes
	for message, n := range other.Failures {
		if c.Failures == nil {
			c.Failures = map[string]int{}
		}
		c.Failures[message] += n
	}
}

// Failed divides the failures into rejections for overload and other errors.
func (c Counts) Failed() (rejections, others int) {
	for message, n := range c.Failures {
		if strings.Contains(message, "too many requests") {
			rejections += n
		} else {
			others += n
		}
	}
	return rejections, others
}

// Tally gathers the counts of many goroutines.
type Tally struct {
	mu     sync.Mutex
	counts Counts
}

// Add adds counts to the tally.
func (t *Tally) Add(c Counts) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.counts.Add(c)
}

// Take returns what was added since the last call.
func (t *Tally) Take() (c Counts) {
	t.mu.Lock()
	defer t.mu.Unlock()
	c, t.counts = t.counts, Counts{}
	return c
}

// Fail counts a failure and backs off, unless ctx has ended.
func (t *Tally) Fail(ctx context.Context, err error) {
	if ctx.Err() == nil {
		t.Add(Counts{Failures: map[string]int{status.Convert(err).Message(): 1}})
		_ = Pause(ctx, backoff+rand.N(backoff)) // the caller checks ctx
	}
}
