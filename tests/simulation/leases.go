package simulation

import (
	"errors"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/tests/support/history"
)

// leases are those that the clients have been granted, and what they know of them.
type leases struct {
	last  int64
	known []*simLease
	// lasting are leases without keys that outlast the run, unless a client revokes them.
	lasting []int64
	// attached are the keys that have a lease, as the truth has them.
	attached map[string]int64
	// seen is when the truth told of the revisions that deleted leased keys.
	seen map[int64]time.Duration
}

type simLease struct {
	id int64
	// until is when it may expire at the earliest.
	until time.Duration
	// revoked: a client has asked for its end. over: it is known to be gone.
	revoked, over bool
	// ofGuest: it has come with a tenant, so the clients leave it alone.
	ofGuest bool
	// granted is when it was asked for, and renewed when a grant or keep-alive was last answered.
	// renewals counts the keep-alives in flight.
	granted, renewed time.Duration
	renewals         int
	// keys are those that requests have attached to it.
	keys []rangepb.Span
}

func newLeases() leases {
	return leases{attached: map[string]int64{}, seen: map[int64]time.Duration{}}
}

// leaseTTL is the longest that is asked for, in seconds.
const leaseTTL = 4

// lasting is how long a lease lives at least after it was granted or renewed: the clock of
// the sequencer may be fast.
func lasting(granted int64) time.Duration { return time.Duration(granted) * 9 * time.Second / 10 }

// living draws a lease that may live, nil if there is none.
func (w *world) living() *simLease {
	var some []*simLease
	for _, l := range w.leases.known {
		if !l.over && !l.revoked && !l.ofGuest {
			some = append(some, l)
		}
	}
	if len(some) == 0 {
		return nil
	}
	return some[w.rng.IntN(len(some))]
}

// lease grants, renews or revokes a lease.
func (c *simClient) lease() {
	w := c.w
	n := w.pickServer()
	if n == nil {
		return
	}
	if w.opt.mix.lastingLeases && w.rng.IntN(3) == 0 {
		w.leases.useLasting(n)
		return
	}
	if w.rng.IntN(4) == 0 {
		w.leases.inquire(n)
	}
	l, asked, life := w.living(), w.time.now, n.life
	what := w.rng.IntN(10)
	switch answered := n.asks(); {
	case l == nil || what < 3:
		// Several at once: those that nobody renews expire, and are revoked, together.
		left, ttl := 1+w.rng.IntN(4), 1+w.rng.Int64N(w.opt.mix.longestTTL)
		for range left {
			w.leases.last++
			l := &simLease{id: w.leases.last, granted: asked}
			n.front().Client.GrantLease("", 0, l.id, ttl, func(a *placementpb.LeaseAnswer, err error) {
				if left--; left == 0 {
					answered()
				}
				if err == nil && !a.Refused && n.life == life {
					l.until, l.renewed = asked+lasting(a.Granted), w.time.now
					w.leases.known = append(w.leases.known, l)
					w.run.Leases[l.id] = true
					w.stats.Leases++
				}
			})
		}
	case what < 8:
		if revoking := slices.IndexFunc(w.leases.known, func(k *simLease) bool { return k.revoked && !k.over }); revoking >= 0 && what == 7 {
			l = w.leases.known[revoking]
		}
		l.renewals++
		n.front().Client.KeepLeaseAlive(l.id, func(a *placementpb.LeaseAnswer, err error) {
			answered()
			l.renewals, l.renewed = l.renewals-1, w.time.now
			switch {
			case err != nil || n.life != life:
			case !a.Refused:
				l.until = max(l.until, asked+lasting(a.Granted))
			case a.Reason == placementpb.RefusalReason_REFUSAL_REASON_LEASE_NOT_FOUND:
				l.over = true
				w.time.after(0, func() { // the node is in the middle of a round
					if s := w.sequencer(); s != nil && s.core.Placement.Stats().Epoch >= w.sightings.epoch && slices.Contains(s.core.Placement.ListLeases().Leases, l.id) {
						w.failed(fmt.Errorf("a keep-alive does not find lease %d, whose revoke is not committed (R8)", l.id))
					}
				})
				if !l.revoked && w.time.now < l.until {
					w.failed(fmt.Errorf("lease %d is not found at %v: it was to live until %v", l.id, w.time.now, l.until))
				}
			}
		})
	default:
		l.revoke(n, answered)
	}
}

// revoke has a server revoke the lease, and asks it about the lease once that is known to be gone.
func (l *simLease) revoke(n *simNode, answered func()) {
	l.revoked = true
	life := n.life
	n.front().Router.StartRevoke(placementpb.Unchecked, l.id, func(f func()) { f() }, func(err error) {
		answered()
		l.over = l.over || n.life == life && (err == nil || errors.Is(err, mvcc.ErrLeaseNotFound))
		if l.over {
			n.afterIn(life, 0, func() { l.inquire(n) })
		}
	})
}

// useLasting grants a few leases with TTLs of minutes, or revokes one. Short leases must expire among them.
func (l *leases) useLasting(n *simNode) {
	rng := n.w.rng
	if len(l.lasting) > 0 && rng.IntN(3) > 0 {
		i := rng.IntN(len(l.lasting))
		answered := n.asks()
		n.front().Router.StartRevoke(placementpb.Unchecked, l.lasting[i], func(f func()) { f() }, func(error) { answered() })
		l.lasting = slices.Delete(l.lasting, i, i+1)
		return
	}
	for range 4 {
		l.last++
		l.lasting = append(l.lasting, l.last)
		answered := n.asks()
		n.front().Client.GrantLease("", 0, l.last, 600+rng.Int64N(600), func(*placementpb.LeaseAnswer, error) { answered() })
	}
}

// attach has some of a request's puts name a lease.
func (w *world) attach(op *history.Op) {
	if !w.opt.Leases {
		return
	}
	puts := []*pb.PutRequest{op.Put}
	for _, ops := range [][]*pb.RequestOp{op.Txn.GetSuccess(), op.Txn.GetFailure()} {
		for _, o := range ops {
			puts = append(puts, o.GetRequestPut())
		}
	}
	for _, p := range puts {
		if l := w.living(); p != nil && l != nil && w.rng.IntN(w.opt.mix.leaseOdds) == 0 {
			p.Lease, l.keys = l.id, append(l.keys, keySpan(p.Key))
		}
	}
}

// changed follows the truth.
func (l *leases) changed(e history.Event, now time.Duration) {
	key := string(e.Kv.Key)
	if e.Delete && l.attached[key] != 0 {
		l.seen[e.Kv.ModRevision] = now
	}
	if delete(l.attached, key); e.Kv.Lease != 0 {
		l.attached[key] = e.Kv.Lease
	}
}

// auditPair checks that the meta group has recorded where a key of one of the clients' leases lies (R8). A missing
// pair would otherwise show only if nobody wrote the key again before its lease ended.
func (w *world) auditPair(kv *mvccpb.KeyValue) {
	if kv.Lease <= 0 || kv.Lease > w.leases.last || w.auditor == nil || w.following != nil || isGuestKey(kv.Key) {
		return
	}
	s := w.sequencer()
	if s == nil || s.peers == nil || s.core.Placement.Stats().Epoch < w.sightings.epoch {
		return
	}
	s.peers.audit.claim(func(state *meta.State) error {
		l := state.Lease(kv.Lease)
		if l == nil {
			return nil
		}
		ranges := slices.Concat(state.Ranges(), state.FormerRanges())
		for _, pair := range l.Pairs {
			for _, r := range ranges {
				if r.Desc.RangeId == pair.RangeID && meta.SpanAt(r.Desc, r.Ends, pair.Epoch).Contains(kv.Key) {
					return nil
				}
			}
		}
		return fmt.Errorf("lease %d has the key %q, and none of its pairs %v covers that (R8)", kv.Lease, kv.Key, l.Pairs)
	})
}

// lives reports whether a lease must outlive a revision that deleted its keys: nobody revoked it, and
// its TTL had not passed when the revision was seen.
func (l *leases) lives(id, rev int64) bool {
	return slices.ContainsFunc(l.known, func(k *simLease) bool { return k.id == id && !k.revoked && l.seen[rev] < k.until })
}

// check looks whether leases that nobody revoked have ended too early (history/L2), given the
// revisions at which they did.
func (l *leases) check(ended map[int64]int64) error {
	for _, k := range l.known {
		if rev := ended[k.id]; rev != 0 && l.lives(k.id, rev) {
			return fmt.Errorf("lease %d has ended with revision %d, seen at %v: it was to live until %v", k.id, rev, l.seen[rev], k.until)
		}
	}
	return nil
}
