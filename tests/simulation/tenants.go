package simulation

import (
	"errors"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	translation "github.com/hawser-kv/hawser/proxy/tenant"
	"github.com/hawser-kv/hawser/tests/support/history"
)

// The tenants lie over the clients' keys, so the history has all their writes. The first keeps its
// history until it compacts, and is never removed. The second has the shortest retention.
var simTenants = []*placementpb.Tenant{
	{Name: "lasting", Prefix: []byte("k0"), RetentionSeconds: placementpb.MaxRetentionSeconds},
	{Name: "brief", Prefix: []byte("k1"), RetentionSeconds: 1},
}

// landlord creates and removes tenants, moves the clients' users between them, and compacts and reads
// as a tenant (R15). The authority checks what the moved users may do.
type landlord struct {
	w *world
	// asked is the highest revision at which a tenant has tried to compact, and acknowledged the
	// highest at which it has succeeded, by id.
	asked, acknowledged map[uint64]int64
	// created has the created revision of each tenant that a server has shown, by id.
	created map[uint64]int64
	// reads numbers the readers, which are clients of one request each.
	reads int
	// wide has the tenant for which each stored id outside a block was asked, and secrets each tenant's lease secret.
	wide    tenancy.LeaseRecords
	secrets map[uint64][]byte
}

func newLandlord(w *world) *landlord {
	l := &landlord{w: w, asked: map[uint64]int64{}, acknowledged: map[uint64]int64{}, created: map[uint64]int64{}, secrets: map[uint64][]byte{}}
	w.repeat(60*time.Millisecond, l.act)
	return l
}

func (l *landlord) act() {
	w := l.w
	n := w.pickServer()
	if n == nil || w.following.copying() || w.outage != nil { // a user's own changes make its requests begin again (R9)
		return
	}
	view := n.front().Auth.View()
	l.checkIDs(view.Tenants().All())
	wanted := simTenants[w.rng.IntN(len(simTenants))]
	switch t, draw := view.Tenants().ByName(wanted.Name), w.rng.IntN(40); {
	case !view.Enabled():
		w.changeAuthority()
	case t == nil:
		l.create(n, wanted)
	case t.Removing:
		l.change(n, &placementpb.TenantChange{Action: placementpb.TenantChange_ACTION_FINISH_REMOVAL, Tenant: t})
	case (draw == 0 || draw >= 38) && wanted != simTenants[0]:
		l.change(n, &placementpb.TenantChange{Action: placementpb.TenantChange_ACTION_BEGIN_REMOVAL, Tenant: t})
	case draw < 3:
		users := [][]string{nil, {"u"}, {"v"}}[w.rng.IntN(3)]
		l.change(n, &placementpb.TenantChange{Action: placementpb.TenantChange_ACTION_SET, Tenant: t, Users: users, SetUsers: true})
	case draw < 6 || l.acknowledged[t.Id] <= t.Created && draw < 20:
		l.compact(n, t, view.Permit())
	case draw < 8 && wanted == simTenants[0]:
		l.intrude(n, t)
	case draw < 10 && wanted == simTenants[0]:
		l.overlap(n, t)
	case draw >= 32:
		l.useWideLease(n, t)
	default:
		l.read(n, t)
	}
}

// checkIDs checks that no id is given to a second tenant. A copy of a source may forget the removed ones,
// and an import changes the created revision.
func (l *landlord) checkIDs(tenants []*placementpb.Tenant) {
	for _, t := range tenants {
		if created, known := l.created[t.Id]; known && created != t.Created && l.w.following == nil && t.Name != guestName {
			l.w.failed(fmt.Errorf("the tenants that were created at revisions %d and %d have the same id %d (R15)", created, t.Created, t.Id))
		}
		l.created[t.Id] = t.Created
	}
}

// change may be rejected, or have an ambiguous result. The next action sees what has become of it.
func (l *landlord) change(n *simNode, c *placementpb.TenantChange) {
	l.request(n, c, func() { l.w.sightings.count(removedTenant, c.Action == placementpb.TenantChange_ACTION_FINISH_REMOVAL) })
}

// request sends a change, and calls accepted if it succeeds.
func (l *landlord) request(n *simNode, c *placementpb.TenantChange, accepted func()) {
	life := n.life
	n.changeAuth(&placementpb.AuthChange{Change: &placementpb.AuthChange_Tenant{Tenant: c}}, func(res *placementpb.AuthResult, err error) {
		if err == nil && !res.Refused && n.life == life {
			accepted()
		}
	})
}

// create first takes a lease in the next block of ids. The tenant must get neither that lease nor
// earlier history, and the auth revision must rise.
func (l *landlord) create(n *simNode, wanted *placementpb.Tenant) {
	w, before, written := l.w, n.front().Auth.View(), l.w.lastAnswered
	taken, takenUntil := &placementpb.Tenant{Id: before.LastTenant() + 1}, w.time.now+lasting(leaseTTL)
	answered, life := n.asks(), n.life
	n.front().Client.GrantLease("", 0, taken.LeaseBase()+2, leaseTTL, func(a *placementpb.LeaseAnswer, err error) {
		if answered(); n.life != life || !w.playing {
			return
		}
		occupied := err == nil && !a.Refused && n.front().Auth.View().LastTenant() < taken.Id
		l.request(n, &placementpb.TenantChange{Action: placementpb.TenantChange_ACTION_CREATE, Tenant: wanted}, func() {
			view := n.front().Auth.View()
			switch t := view.Tenants().ByName(wanted.Name); {
			case t == nil:
			case view.Revision() <= before.Revision():
				w.failed(fmt.Errorf("the creation of tenant %s has left the auth revision at %d (R15)", t.Name, view.Revision()))
			case t.Created < written:
				w.failed(fmt.Errorf("tenant %s begins at revision %d, before the acknowledged %d (R15)", t.Name, t.Created, written))
			case t.Id == taken.Id && occupied && w.time.now < takenUntil:
				w.failed(fmt.Errorf("tenant %s has got a block with a live lease (R15)", t.Name))
			}
		})
	})
}

// overlap asks for a tenant whose prefix encloses another's, or lies in it.
func (l *landlord) overlap(n *simNode, t *placementpb.Tenant) {
	prefix := (string(t.Prefix) + "0")[:1+l.w.rng.IntN(len(t.Prefix)+1)]
	other := &placementpb.Tenant{Name: "overlapping", Prefix: []byte(prefix), RetentionSeconds: 1}
	l.request(n, &placementpb.TenantChange{Action: placementpb.TenantChange_ACTION_CREATE, Tenant: other}, func() {
		l.w.failed(fmt.Errorf("a tenant was created at %q, beside one at %q (R15)", prefix, t.Prefix))
	})
}

func (l *landlord) compact(n *simNode, t *placementpb.Tenant, permit uint64) {
	revision := l.w.clients[0].lastRevision() - l.w.rng.Int64N(1+l.w.rng.Int64N(40))
	l.asked[t.Id] = max(l.asked[t.Id], revision)
	answered, life := n.asks(), n.life
	n.front().Router.StartCompact(&placementpb.CompactRequest{Tenant: t.Id, Revision: revision, Permit: permit}, func(err error) {
		answered()
		if n.life != life || err != nil && !errors.Is(err, mvcc.ErrCompacted) {
			return
		}
		l.acknowledged[t.Id] = max(l.acknowledged[t.Id], revision)
	})
}

// intrude asks for one of a tenant's lease ids as a user who does not exist.
func (l *landlord) intrude(n *simNode, t *placementpb.Tenant) {
	answered := n.asks()
	n.front().Client.GrantLease("stranger", 0, t.LeaseBase()+1, 1, func(a *placementpb.LeaseAnswer, err error) {
		if answered(); err == nil && !a.Refused {
			l.w.failed(fmt.Errorf("a stranger was granted a lease of tenant %s", t.Name))
		}
	})
}

// read lists a tenant's keys near its floor, in the steps of the KV handler: a query, the floors, the read.
func (l *landlord) read(n *simNode, t *placementpb.Tenant) {
	w, life, space := l.w, n.life, translation.Of(t)
	before := max(l.acknowledged[t.Id], t.Created)
	revision := max(2, before-1+w.rng.Int64N(3))
	req := space.Request(&mvcc.Request{Range: &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, Revision: revision}})
	l.reads++
	op := &history.Op{Client: 1000 + l.reads, Call: w.tick(), Range: req.Range}
	check := func(res *mvcc.Result, err error) {
		switch {
		case errors.Is(err, mvcc.ErrCompacted):
			w.sightings.count(compactedTenant, true)
			if highest := max(l.asked[t.Id], t.Created); revision >= highest && t.Name == simTenants[0].Name {
				w.failed(fmt.Errorf("tenant %s is compacted above %d, but has only asked for %d", t.Name, revision, highest))
			}
		case err != nil:
		case revision < before:
			w.failed(fmt.Errorf("tenant %s has read revision %d after its compaction at %d", t.Name, revision, before))
		default:
			op.Return, op.Outcome, op.Answer = w.tick(), history.OK, proto.Clone(res.Range)
			w.run.Ops = append(w.run.Ops, op)
			n.served(useTenant, t.Prefix)
			w.note("tenant %s read %v", t.Name, op.Answer)
			w.failedIf(space.Result(res))
		}
	}
	view := n.front().Auth.View()
	req.Permit = view.Permit()
	answered := n.asks()
	n.front().Client.Query(req.Permit, nil, func(a *placementpb.QueryAnswer, err error) {
		if answered(); err != nil || a.Refused || n.life != life {
			return
		}
		if floor := max(a.Compacted, n.front().Floors.All().Of(t), 1); floor < before && n.front().Auth.View() == view {
			w.failed(fmt.Errorf("after a query, server %d has the floor %d for tenant %s, which has compacted at %d (R15)", n.index, floor, t.Name, before))
		}
		if floors := &n.front().Floors; floors.Floor(view.Tenants(), []byte("k"), []byte("l")) < floors.Floor(view.Tenants(), req.Range.Key, req.Range.RangeEnd) {
			w.failed(fmt.Errorf("on server %d, a span around tenant %s has a lower floor than the tenant (R15)", n.index, t.Name))
		}
		floored, err := translation.AboveFloors(req, func(start, end []byte) int64 { return n.front().Floors.Floor(view.Tenants(), start, end) })
		if err != nil || n.front().Auth.View() != view { // a removal has dropped the floor, and the permit is stale
			check(nil, errors.Join(err, errDenied))
			return
		}
		leave := n.front().Router.Start(floored, func(f func()) { f() }, func(res *mvcc.Result, err error) {
			if n.life == life && w.playing {
				check(res, err)
			}
		})
		n.after(operatorPatience, leave)
	})
}

// lastChange returns the newest revision that any node stores under a prefix.
func (l *landlord) lastChange(t *placementpb.Tenant) (last int64) {
	for _, n := range l.w.remaining() {
		if !n.down {
			l.w.failedIf(n.core.MVCC.ScanFootprints(t.Prefix, t.End(), func(_ []byte, f mvcc.Footprint) bool {
				last = max(last, f.Newest)
				return true
			}))
		}
	}
	return last
}

// finish waits until the retention has compacted the brief tenant at its last change, and the cluster has
// followed the lowest floor.
func (l *landlord) finish() error {
	if l == nil {
		return nil
	}
	written := l.lastChange(simTenants[1])
	var brief *placementpb.Tenant
	var floors placementpb.Floors
	err := l.w.quiesce(func() bool {
		n := l.w.sequencer()
		if n == nil {
			return false
		}
		tenants := n.core.Auth.View().Tenants()
		brief, floors = tenants.ByName(simTenants[1].Name), n.core.Floors.All()
		_, compacted := n.core.Frontier.Revision()
		return (brief == nil || max(floors.Of(brief), compacted, 1) >= written) && floors.Lowest(tenants) <= compacted
	})
	if err != nil {
		return fmt.Errorf("the tenants' history is not compacted: %w", err)
	}
	if brief != nil && floors.Of(brief) > max(l.lastChange(brief), l.asked[brief.Id], brief.Created) {
		return fmt.Errorf("the retention has compacted tenant %s at %d, past its last change at %d (R15)", brief.Name, floors.Of(brief), l.lastChange(brief))
	}
	return nil
}
