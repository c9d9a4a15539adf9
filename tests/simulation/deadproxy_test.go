package simulation

import (
	"testing"
	"time"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/replica"
)

// leaseRace is a lease with one key, which a proxy revokes while a member keeps it alive.
type leaseRace struct {
	*meter
	revoked, renewed bool
}

func newLeaseRace(t *testing.T, ttl int64) *leaseRace {
	r := &leaseRace{meter: newMeter(t, layout{nodes: 3, replicas: 3, leaders: []int{0}, client: viaProxy})}
	r.w.grant(t, r.w.nodes[0], 1, ttl, keyIn(0, "leased"))
	r.w.nodes[0].core.Router.Delegated().Drain(func() {}) // so that the proxy cannot delegate the revoke
	return r
}

func (r *leaseRace) revoke() {
	r.node.front().Router.StartRevoke(0, 1, inline, func(err error) { r.revoked = err == nil })
}

// renew repeats a keep-alive while the lease is closed.
func (r *leaseRace) renew() {
	r.w.nodes[1].core.Client.KeepLeaseAlive(1, func(a *placementpb.LeaseAnswer, err error) {
		if r.renewed = err == nil && !a.Refused; a.GetReason() == placementpb.RefusalReason_REFUSAL_REASON_LEASE_CLOSED {
			r.renew()
		}
	})
}

// A proxy falls silent without ending its streams. Its revoke holds up neither the keep-alives
// of the lease, nor the writes to its keys, nor its expiry.
func TestLeaseOutlivesAProxyThatDiesRevokingIt(t *testing.T) {
	t.Parallel()
	const ttl = 3
	r := newLeaseRace(t, ttl)
	w, leader := r.w, r.w.nodes[0]
	r.revoke()
	w.awaitLatch(t, leader, 1)
	for _, n := range w.nodes {
		w.stream(r.node.index, n.index).silence(time.Hour, false)
	}
	r.renew()
	w.until(t, 2*electionTimeout, "a keep-alive", func() bool { return r.renewed })
	w.succeeds(t, leader, electionTimeout/2, putOf(keyIn(0, "leased"), 1))
	w.until(t, ttl*time.Second+electionTimeout, "the expiry", func() bool { return len(leader.core.Placement.ListLeases().Leases) == 0 })
}

// A proxy that answers keeps its close while its revoke waits for a latch.
func TestSlowRevokeOfALiveProxyKeepsItsClose(t *testing.T) {
	t.Parallel()
	r := newLeaseRace(t, 60)
	r.w.latch(t, r.w.nodes[0], keyIn(0, "leased")) // for three election timeouts
	r.revoke()
	r.w.pass(t, 10*roundTrip)
	r.renew()
	if took := r.w.until(t, 5*electionTimeout, "the revoke", func() bool { return r.revoked || r.renewed }); r.renewed || took < 2*electionTimeout {
		t.Errorf("after %v: revoked %t, renewed %t", took, r.revoked, r.renewed)
	}
}

// latch has a range's leader take the latch of a key, for an owner that never commits.
func (w *world) latch(t *testing.T, leader *simNode, key string) {
	t.Helper()
	d, given := leader.core.Router.Directory().Lookup([]byte(key)), false
	leader.core.Ranges.Latch(d.RangeId, d.Epoch, leader.core.Client.NewOwner(), putOf(key, 0).Spans(), func(a rangepb.LatchAnswer) { given = a.Err == nil })
	w.until(t, time.Second, "a latch", func() bool { return given })
}

// awaitLatch returns within a millisecond after a range's leader has given a latch.
func (w *world) awaitLatch(t *testing.T, leader *simNode, rangeID uint64) {
	t.Helper()
	latches := 0
	for end := w.time.now + time.Second; latches == 0; w.pass(t, time.Millisecond/2) {
		if w.time.now > end {
			t.Fatal("no latch was given")
		}
		leader.core.Store.Post(rangeID, &replica.AskStatus{Done: func(s replica.Status, _ error) { latches = s.Latches }})
	}
}
