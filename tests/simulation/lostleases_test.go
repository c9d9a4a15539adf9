package simulation

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// grant grants a lease and attaches keys to it, in their order.
func (w *world) grant(t *testing.T, n *simNode, lease, ttl int64, keys ...string) {
	t.Helper()
	granted := false
	n.core.Client.GrantLease("", 0, lease, ttl, func(a *placementpb.LeaseAnswer, err error) { granted = err == nil && !a.Refused })
	w.until(t, 5*time.Second, "a lease", func() bool { return granted })
	for _, key := range keys {
		w.ask(t, n, putOf(key, lease))
	}
}

// Expired leases with a key in a range that never answers again delay no lease of the other ranges,
// and their keep-alives do not pile up at the sequencer.
func TestLeasesOfALostRangeDelayNoOthers(t *testing.T) {
	t.Parallel()
	w := quiet(t, Options{Seed: 1, Nodes: 3, Shards: 1, Boundaries: [][]byte{[]byte("m")}})
	n := w.nodes[0]
	const doomed = 140
	for lease := range int64(doomed) {
		w.grant(t, n, lease+1, 5, fmt.Sprint("a", lease), fmt.Sprint("m", lease))
	}
	deliver := w.net.deliver
	w.net.deliver = func(from, to int, msg any) {
		deliver(from, to, &frame{slices.DeleteFunc(slices.Clone(msg.(*frame).messages), func(m groupMessage) bool { return m.group == 2 })})
	}
	exists := func(lease int64) bool { return slices.Contains(n.core.Placement.ListLeases().Leases, lease) }
	for lease := int64(1000); lease < 1006; lease++ {
		w.grant(t, n, lease, 2, "b")
		w.until(t, 2*time.Second+2*electionTimeout, "the expiry of a lease of the healthy range", func() bool { return !exists(lease) })
	}
	var answer *placementpb.LeaseAnswer
	n.core.Client.KeepLeaseAlive(doomed, func(a *placementpb.LeaseAnswer, _ error) { answer = a })
	w.until(t, 2*electionTimeout, "an answer to a keep-alive", func() bool { return answer != nil })
	if answer.Reason != placementpb.RefusalReason_REFUSAL_REASON_LEASE_CLOSED {
		t.Errorf("the keep-alive of a lease that cannot be revoked got %v", answer)
	}
	w.net.deliver = deliver
	w.until(t, time.Minute, "the end of all leases", func() bool { return len(n.core.Placement.ListLeases().Leases) == 0 })
}

// No revoke is left to a member that is down, although its session with the sequencer stays open.
func TestLeasesExpireOnTimeWithoutAMinority(t *testing.T) {
	t.Parallel()
	w := quiet(t, Options{Seed: 1, Nodes: 5, Shards: 1})
	w.awaitVersion(t)
	n := w.nodes[0]
	w.placeSequencer(t, n)
	for _, down := range w.nodes[3:] {
		must(t, down.crashFor(time.Hour, deathNoticed))
	}
	for lease := range int64(5) {
		w.grant(t, n, lease+1, 2)
		w.until(t, 3*time.Second, "the expiry", func() bool { return len(n.core.Placement.ListLeases().Leases) == 0 })
	}
}

// Large leases whose keys interleave end one after the other. A write between their keys waits for only a few.
func TestWriteOvertakesLargeExpiredLeases(t *testing.T) {
	t.Parallel()
	m := newMeter(t, layout{nodes: 3, replicas: 3, leaders: []int{0}})
	w, n := m.w, m.w.nodes[1]
	const leases = 60
	for lease := range int64(leases) {
		w.grant(t, m.node, lease+1, 10, keyIn(0, fmt.Sprint("a", lease)), keyIn(0, fmt.Sprint("z", lease)))
	}
	must(t, m.node.crashFor(time.Hour, deathNoticed)) // The next sequencer gives all the same deadline.
	left := func() int { return len(n.core.Placement.ListLeases().Leases) }
	w.until(t, time.Minute, "the first expiries", func() bool { return left() < leases-2 })
	before := left()
	w.put(t, n, keyIn(0, "m"))
	if ended := before - left(); ended > leases/4 || left() == 0 {
		t.Errorf("the put waited for %d of %d leases", ended, before)
	}
	w.until(t, time.Minute, "the end of all leases", func() bool { return left() == 0 })
}
