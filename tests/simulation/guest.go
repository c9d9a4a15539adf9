package simulation

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/support/authtext"
	"github.com/hawser-kv/hawser/tests/support/history"
)

const (
	// guestName names the tenant, its user and its source's endpoint.
	guestName             = "guest"
	guestPrefix, guestEnd = "g/", "g0"
	guestTimeout          = 5 * time.Second
)

// guest is a tenant that arrives from a source (arrival.go), and is then fenced as for a move out (departure.go).
// Its user and root use its keys meanwhile, and their requests are part of the history.
type guest struct {
	w          *world
	arrival    arrival
	departure  departure
	user, root *simClient
	// tenant is the newest that a node has had, at the auth revision seen.
	tenant *placementpb.Tenant
	seen   uint64
	// lease is one of the user that has no key yet, or 0, and leases counts those that it asked for.
	lease, leases int64
}

func newGuest(w *world) *guest {
	g := &guest{w: w, user: w.addClient(), root: w.addClient()}
	g.arrival.guest, g.departure.guest, g.user.login, g.root.login = g, g, guestName, "root"
	g.arrival.faultless = !w.opt.Faults
	w.authority.passwords[guestName] = "p000"
	return g
}

func isGuestKey(key []byte) bool { return bytes.HasPrefix(key, []byte(guestPrefix)) }

func guestKey(i int) []byte { return append([]byte(guestPrefix), keyAt(i)...) }

// play is the operator's script.
func (g *guest) play() error {
	if g == nil {
		return nil
	}
	for _, step := range []func() error{g.create, g.arrival.play, g.departure.play} {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

// finish needs the whole truth.
func (g *guest) finish() error {
	if g == nil {
		return nil
	}
	return cmp.Or(g.arrival.check(), g.departure.check())
}

func (g *guest) create() error {
	w := g.w
	if err := w.stage("authentication", func() bool {
		if len(w.authority.first) > 0 {
			w.changeAuthority()
		}
		return w.authority.on
	}); err != nil {
		return err
	}
	wanted := &placementpb.Tenant{Name: guestName, Prefix: []byte(guestPrefix), RetentionSeconds: []int64{3, 3600}[w.rng.IntN(2)]}
	err := g.command("the guest's creation", func(s session) error {
		for _, change := range []*placementpb.AuthChange{
			authtext.MustParse("add-user guest p000"),
			asAuthChange(&placementpb.TenantChange{Action: placementpb.TenantChange_ACTION_CREATE, Tenant: wanted, Users: []string{guestName}, SetUsers: true}),
		} { // A repeat is rejected.
			if _, err := background.Await(s.t, guestTimeout, func(done func(*placementpb.AuthResult, error)) func() {
				s.n.changeAuth(change, done)
				return nil
			}); err != nil {
				return err
			}
		}
		if s.tenant() == nil {
			return errors.New("the tenant does not exist")
		}
		return nil
	})
	if err == nil && w.opt.Splits > 0 {
		g.root.splitAt(func() []byte { return guestKey(w.rng.IntN(keyCount)) })
	}
	w.repeat(80*time.Millisecond, g.act)
	return err
}

// observe looks at the nodes' copies of the tenant.
func (g *guest) observe() {
	for _, n := range g.w.nodes {
		if n.down {
			continue
		}
		if view := n.core.Auth.View(); view.Revision() > g.seen {
			g.seen, g.tenant = view.Revision(), view.Tenants().ByName(guestName)
			g.arrival.changed(n)
		}
	}
}

// await is a stage whose faults last twice as long.
func (g *guest) await(what string, done func() bool) error {
	observed := func() bool { g.observe(); return done() }
	for i := 0; i < stageSteps && g.w.fail == nil && !observed(); i++ {
		if err := g.w.step(); err != nil {
			return err
		}
	}
	return g.w.stage(what, observed)
}

func (g *guest) pass(d time.Duration) error {
	until := g.w.time.now + d
	return g.await("a pause", func() bool { return g.w.time.now >= until })
}

// command repeats f in a task of any server until it succeeds.
func (g *guest) command(what string, f func(session) error) error {
	w, running, succeeded := g.w, false, false
	var last error
	err := g.await(what, func() bool {
		if running {
			return succeeded
		}
		if n := w.pickServer(); n != nil && n.up() {
			running = true
			front := n.front()
			n.tasks.group.Go(func(t *background.Task) {
				if last = t.Context().Err(); last == nil {
					last = f(session{t: t, n: n, front: front})
				}
				if succeeded = last == nil; !succeeded {
					w.time.after(w.upTo(200*time.Millisecond), func() { running = false })
				}
			})
		}
		return false
	})
	if err != nil && last != nil {
		return fmt.Errorf("after %w: %w", last, err)
	}
	return err
}

// act sends a request or opens a watch. The user begins once the tenant is closed, and root writes once it is open.
// Both leave half of the keys as they were imported.
func (g *guest) act() {
	w, c, opened := g.w, g.user, g.arrival.opened != nil
	if w.rng.IntN(2) == 0 {
		c = g.root
	}
	switch draw := w.rng.IntN(20); {
	case !opened && g.tenant.GetImport() == nil:
	case c.op != nil:
		if w.stats.Steps-c.started > w.opt.Patience {
			c.giveUp()
		}
	case draw == 0 && len(g.root.watches) < 2:
		watch := &history.Watch{Name: fmt.Sprint("guest watch ", len(g.root.watches)), Start: guestPrefix, End: guestEnd, PrevKV: true}
		g.root.watches = append(g.root.watches, &simWatch{c: g.root, Watch: watch, next: max(1, c.lastRevision()-w.rng.Int64N(50))})
	case draw < 5 && opened:
		g.grant()
	case draw < 8 || c == g.root && !opened:
		revision := w.rng.Int64N(2) * max(1, c.lastRevision()-w.rng.Int64N(20))
		c.begin(&history.Op{Client: c.id, Range: &pb.RangeRequest{Key: []byte(guestPrefix), RangeEnd: []byte(guestEnd), Limit: 2, Revision: revision}})
	default:
		g.put(c)
	}
	g.root.take()
}

// put gives a new lease a key of its own, so that its expiry has an event.
func (g *guest) put(c *simClient) {
	put := &pb.PutRequest{Key: guestKey(2 * g.w.rng.IntN(keyCount/2)), Value: c.value(), Lease: g.lease}
	if g.lease != 0 {
		put.Key, g.lease = fmt.Appendf(put.Key, "/%d", g.leases), 0
	}
	c.begin(&history.Op{Client: c.id, Put: put})
}

// grant asks for a short lease, which nobody renews.
func (g *guest) grant() {
	w, n := g.w, g.w.pickServer()
	if n == nil {
		return
	}
	g.leases++
	id, answered, fence := g.tenant.LeaseBase()+100+g.leases, n.asks(), g.departure.standing
	n.front().Client.GrantLease(guestName, 0, id, 1, func(a *placementpb.LeaseAnswer, err error) {
		if answered(); err != nil || a.Refused {
			return
		}
		if g.lease, w.run.Leases[id] = id, true; fence != 0 && fence == g.departure.standing {
			w.failed(errors.New("a fenced tenant was granted a lease (R20)"))
		}
	})
}

// changesWithin returns the guest's events above one revision, up to another.
func (g *guest) changesWithin(after, through int64) []history.Event {
	return slices.DeleteFunc(slices.Clone(g.w.run.Truth), func(e history.Event) bool {
		return !isGuestKey(e.Kv.Key) || e.Kv.ModRevision <= after || e.Kv.ModRevision > through
	})
}
