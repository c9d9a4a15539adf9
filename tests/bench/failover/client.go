package failover

import (
	"context"
	"fmt"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// client puts one key at one member, again and again, with one put under way.
type client struct {
	member int
	done   chan struct{}

	mu sync.Mutex
	// waiting is when the first put was sent that was not answered well since; zero if there is none.
	waiting time.Time
	// well is since when all is well.
	well time.Time
	// longest is the longest time from such a first put to the next good answer.
	longest time.Duration
}

// every is the wait between an answer and the next put. After a failed put, it counts as part of the pause.
const every = 100 * time.Millisecond

// newClient starts a client, whose first put waits for offset.
func newClient(ctx context.Context, conn *grpc.ClientConn, key, member int, offset time.Duration) *client {
	c := &client{member: member, done: make(chan struct{}), well: time.Now()}
	kv := pb.NewKVClient(conn)
	go func() {
		defer close(c.done)
		for n, wait := 0, offset; harness.Pause(ctx, wait) == nil; n, wait = n+1, every {
			c.sent()
			_, err := kv.Put(ctx, &pb.PutRequest{Key: fmt.Appendf(nil, "%sm%d", keyOf(key), member), Value: fmt.Append(nil, n)}, grpc.WaitForReady(true))
			if ctx.Err() != nil {
				return
			}
			c.answered(err)
		}
	}()
	return c
}

func (c *client) sent() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.waiting.IsZero() {
		c.waiting = time.Now()
	}
}

func (c *client) answered(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil {
		return
	}
	now := time.Now()
	took := now.Sub(c.waiting)
	c.longest = max(c.longest, took)
	if took > pause {
		c.well = now
	}
	c.waiting = time.Time{}
}

// pause is what is no usual latency: a client that waited longer was not well.
const pause = 500 * time.Millisecond

// wellSince says whether all was well from a moment on, or from later, for so long.
func (c *client) wellSince(begin time.Time, long time.Duration) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	from := begin
	if c.well.After(from) {
		from = c.well
	}
	return now.Sub(from) >= long && (c.waiting.IsZero() || now.Sub(c.waiting) < pause)
}

// reset forgets what was noticed.
func (c *client) reset() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.longest = 0
}

// noticed is the longest pause since reset.
func (c *client) noticed() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.longest
}
