package main

import (
	"context"
	mathrand "math/rand/v2"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

const (
	callTimeout = 30 * time.Second
	// A client pauses for one to two times this after a failure.
	backoff = 50 * time.Millisecond
)

// counts are the outcomes of a load's calls.
type counts struct {
	Operations int `json:"operations"`
	// Bytes are those of the values written or of the responses read.
	Bytes int `json:"bytes"`
	// Failures counts the failed calls by message.
	Failures map[string]int `json:"failures,omitempty"`
}

func (c *counts) add(other counts) {
	c.Operations, c.Bytes = c.Operations+other.Operations, c.Bytes+other.Bytes
	for message, n := range other.Failures {
		if c.Failures == nil {
			c.Failures = map[string]int{}
		}
		c.Failures[message] += n
	}
}

// failed divides the failures into rejections for overload and other errors.
func (c counts) failed() (rejections, others int) {
	for message, n := range c.Failures {
		if strings.Contains(message, "too many requests") {
			rejections += n
		} else {
			others += n
		}
	}
	return rejections, others
}

// tally gathers the counts of many goroutines.
type tally struct {
	mu     sync.Mutex
	counts counts
}

func (t *tally) add(c counts) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.counts.add(c)
}

// take returns what was added since the last call.
func (t *tally) take() (c counts) {
	t.mu.Lock()
	defer t.mu.Unlock()
	c, t.counts = t.counts, counts{}
	return c
}

// fail counts a failure and backs off, unless ctx has ended.
func (t *tally) fail(ctx context.Context, err error) {
	if ctx.Err() == nil {
		t.add(counts{Failures: map[string]int{status.Convert(err).Message(): 1}})
		_ = harness.Pause(ctx, backoff+mathrand.N(backoff)) // the caller checks ctx
	}
}

// call repeats a request until it succeeds, and reports false if ctx ends first.
func (t *tally) call(ctx context.Context, conn *grpc.ClientConn, method string, request any, into *reply) bool {
	for ctx.Err() == nil {
		attempt, cancel := context.WithTimeout(ctx, callTimeout)
		err := conn.Invoke(attempt, method, request, into, raw)
		cancel()
		if err == nil {
			return true
		}
		t.fail(ctx, err)
	}
	return false
}
