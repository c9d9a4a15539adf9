package simulation

import (
	"errors"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/proxy/router"
)

// Clients keep a range's queue full for longer than an election timeout. A lease there ends on time.
func TestLeaseExpiresInAFullQueue(t *testing.T) {
	t.Parallel()
	w := quiet(t, Options{Seed: 1, Nodes: 1, Shards: 1, Memory: 1})
	n := w.nodes[0]
	w.put(t, n, "a")
	const ttl, queueLimit = 2, 10
	w.grant(t, n, 1, ttl, "b")
	w.latch(t, n, "a") // for three election timeouts
	var last *pendingRequest
	for range queueLimit {
		last = n.request(putOf("a", 0))
	}
	w.pass(t, tickInterval)
	if !errors.Is(last.err, router.ErrTooManyRequests) {
		t.Fatalf("the queue is not full: %v", last.err)
	}
	w.until(t, ttl*time.Second+electionTimeout/2, "the expiry", func() bool { return len(n.core.Placement.ListLeases().Leases) == 0 })
}
