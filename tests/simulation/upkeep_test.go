package simulation

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/watch"
)

// sequencerNode waits until a node leads the meta group, and returns it.
func (c *calm) sequencerNode(t *testing.T) (leader *simNode) {
	t.Helper()
	must(t, c.until("the election of a sequencer", 20*time.Second, func() bool {
		for _, n := range c.nodes {
			if !n.down && n.core.Meta.Leader() == n.id() {
				leader = n
			}
		}
		return leader != nil
	}))
	return leader
}

// other returns the node after n.
func (c *calm) other(n *simNode) *simNode { return c.nodes[(n.index+1)%len(c.nodes)] }

func TestAutoCompactionKeepsItsWindowThroughFailovers(t *testing.T) {
	t.Parallel()
	const window, sample = 2 * time.Second, 100 * time.Millisecond
	c, err := newCalmOf(Options{Seed: 1, Nodes: 3, AutoCompaction: window})
	must(t, err)
	defer func() { must(t, c.close()) }()
	var revisions []int64 // one per sample
	var compacted int64
	write := func(n *simNode, d time.Duration) {
		for range d / sample {
			c.probe(n, "k")
			c.probes[len(c.probes)-1].done = true // after one write
			must(t, c.pass(sample))
			revisions = append(revisions, n.core.Router.LocalRevision())
			_, compacted = n.core.Frontier.Revision()
			// Two samples of slack cover the clocks' drift and the time between samples.
			if kept := revisions[max(0, len(revisions)-int(window/sample)+2)]; compacted > kept {
				t.Fatalf("compacted at %d, but revision %d is within the window", compacted, kept)
			}
		}
	}
	for round := range 3 {
		leader := c.sequencerNode(t)
		survivor, before := c.other(leader), int64(1)
		if round > 0 {
			before = revisions[len(revisions)-1]
			must(t, leader.crashFor(time.Second, deathNoticed))
		}
		write(survivor, 4*window)
		if compacted <= before {
			t.Fatalf("round %d: compacted at %d, want above %d", round, compacted, before)
		}
	}
	for _, n := range c.nodes {
		must(t, c.until("the removal of garbage", 20*time.Second, func() bool { return n.core.Compactor.Removed() >= compacted }))
	}
}

func TestCutOffNodeEndsWatchesThatRequireALeader(t *testing.T) {
	t.Parallel()
	c, err := newCalm(1, 3)
	must(t, err)
	defer func() { must(t, c.close()) }()
	leader := c.sequencerNode(t)
	must(t, c.pass(time.Second))
	victim := c.other(leader)
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	open := func(n *simNode, requireLeader bool) (stalled func() bool) {
		stream := n.core.Watch.Open()
		if requireLeader {
			stream.RequireLeader()
		}
		revision := n.core.Router.LocalRevision()
		stream.Create(watch.CreateRequest{Start: []byte("k"), StartRevision: revision + 1, Current: revision}, watch.AdmitAll)
		return func() bool {
			_, err := stream.Next(ended)
			return errors.Is(err, watch.ErrStalled)
		}
	}
	required, patient, elsewhere := open(victim, true), open(victim, false), open(leader, true)
	c.net.isolate(victim.index, leader.index, c.other(victim).index)
	must(t, c.pass(2*time.Second))
	if required() {
		t.Fatal("the watch ended within two election timeouts")
	}
	must(t, c.until("the end of the stalled watch", 2*time.Second, required))
	if patient() || elsewhere() {
		t.Error("a watch that requires no leader, or one on a healthy node, has ended")
	}

	c.net.heal()
	must(t, c.pass(3*time.Second))
	again := open(victim, true)
	must(t, c.pass(4*time.Second))
	if again() {
		t.Error("a watch ended after the partition had healed")
	}
}

// A new sequencer gives a lease its whole TTL again, and one election timeout more (etcd/L2).
func TestLeaseExpiresOnTheLeaseClockAfterAFailover(t *testing.T) {
	t.Parallel()
	const ttl = 3 * time.Second
	c, err := newCalm(1, 3)
	must(t, err)
	defer func() { must(t, c.close()) }()
	leader := c.sequencerNode(t)
	survivor := c.other(leader)
	survivor.core.Client.GrantLease("", 0, 7, int64(ttl/time.Second), func(_ *placementpb.LeaseAnswer, err error) { c.failedIf(err) })
	exists := func() bool { return len(survivor.core.Placement.ListLeases().Leases) == 1 }
	must(t, c.until("the grant", 2*time.Second, exists))
	must(t, c.pass(ttl-time.Second))
	must(t, leader.crashFor(time.Second, deathNoticed))
	c.sequencerNode(t)
	elected := c.time.now
	must(t, c.until("the expiry", ttl+2*time.Second, func() bool { return !exists() }))
	if lived := c.time.now - elected; lived < ttl+800*time.Millisecond {
		t.Errorf("the lease expired %v after the failover", lived)
	}
}
