package simulation

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/usage"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/quota"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

const (
	tenantKeys     = 1000
	tenantMaxValue = 200
	tenantTimeout  = 7 * time.Second
)

// tenant is a prefix, and what its clients have seen.
type tenant struct {
	prefix string
	quota  usage.Amount
	// fills says that its writers want more than the quota.
	fills              bool
	accepted, rejected int
	peak               usage.Amount
}

func (e *tenant) key(i int) []byte { return fmt.Appendf(nil, "%s%04d", e.prefix, i) }

// fakeTenancy is a calm world in which every server writes to every tenant.
type fakeTenancy struct {
	*calm
	tenants []*tenant
	servers []*simNode
	// writing has the life in which each server's writers were started.
	writing map[*simNode]int
	resting bool
}

// do runs a request as a server's KV handler does.
func (y *fakeTenancy) do(t *background.Task, n *simNode, req *mvcc.Request) (res *mvcc.Result, err error) {
	front, ambiguous := n.front(), false
	if ticket := front.Policy.Gate.Enter(req); ticket != nil {
		defer func() { ticket.Done(ambiguous) }()
		if err := ticket.Wait(t, tenantTimeout); err != nil {
			return nil, err
		}
	}
	req.Permit = placementpb.Unchecked
	res, err = background.Await(t, tenantTimeout, func(done func(*mvcc.Result, error)) func() {
		return front.Router.Start(req, func(f func()) { f() }, done)
	})
	ambiguous = err != nil
	return res, err
}

// write puts two keys, which are often in different ranges, or one, or deletes one.
func (y *fakeTenancy) write(t *background.Task, n *simNode, e *tenant) {
	put := func() *pb.PutRequest {
		return &pb.PutRequest{Key: e.key(y.rng.IntN(tenantKeys)), Value: make([]byte, y.rng.IntN(tenantMaxValue))}
	}
	req := &mvcc.Request{Put: put()}
	switch other := put(); {
	case y.rng.IntN(8) == 0:
		req = &mvcc.Request{DeleteRange: &pb.DeleteRangeRequest{Key: other.Key}}
	case y.rng.IntN(8) == 0 && !slices.Equal(other.Key, req.Put.Key):
		req = &mvcc.Request{Txn: &pb.TxnRequest{Success: []*pb.RequestOp{
			{Request: &pb.RequestOp_RequestPut{RequestPut: req.Put}}, {Request: &pb.RequestOp_RequestPut{RequestPut: other}},
		}}}
	}
	switch _, err := y.do(t, n, req); {
	case err == nil && req.DeleteRange == nil:
		e.accepted++
	case errors.Is(err, quota.ErrPrefixFull):
		if e.rejected++; !e.fills || req.DeleteRange != nil {
			y.failed(fmt.Errorf("%v was rejected", req))
		}
	}
}

// audit reads a tenant and checks the bound on the overshoot.
func (y *fakeTenancy) audit(t *background.Task, n *simNode, e *tenant) (held usage.Amount, ok bool) {
	res, err := y.do(t, n, &mvcc.Request{Range: &pb.RangeRequest{Key: []byte(e.prefix), RangeEnd: adminpb.EntryEnd([]byte(e.prefix), false)}})
	if err != nil {
		return held, false
	}
	for _, kv := range res.Range.Kvs {
		held.Bytes, held.Keys = held.Bytes+int64(len(kv.Key)+len(kv.Value)), held.Keys+1
	}
	e.peak = usage.Amount{Bytes: max(e.peak.Bytes, held.Bytes), Keys: max(e.peak.Keys, held.Keys)}
	exceeds := func(n, charge int64) bool {
		return charge > 0 && n > charge+int64(len(y.servers))*(charge/quota.Share)
	}
	if exceeds(held.Bytes, e.quota.Bytes) || exceeds(held.Keys, e.quota.Keys) {
		y.failed(fmt.Errorf("%s holds %+v, too far above its quota of %+v", e.prefix, held, e.quota))
	}
	return held, true
}

// startClients gives clients to the servers that have started since the last call.
func (y *fakeTenancy) startClients() {
	for _, n := range y.servers {
		if n.down || y.writing[n] == n.life || n.front().Router.Directory() == nil {
			continue
		}
		y.writing[n] = n.life
		for _, e := range y.tenants {
			pause := 40 * time.Millisecond
			if e.fills {
				pause = 5 * time.Millisecond
				n.tasks.group.Every(100*time.Millisecond, func(t *background.Task) { y.audit(t, n, e) })
			}
			n.tasks.group.Go(func(t *background.Task) {
				for !y.resting && t.Sleep(pause) {
					y.write(t, n, e)
				}
			})
		}
	}
}

// await runs a task on a node that is up.
func (y *fakeTenancy) await(t *testing.T, n *simNode, what string, f func(*background.Task)) {
	t.Helper()
	done := false
	n.tasks.group.Go(func(t *background.Task) { f(t); done = true })
	must(t, y.until(what, 20*time.Second, func() bool { return done }))
}

func newTenancy(t *testing.T, seed uint64) *fakeTenancy {
	c, err := newCalmOf(Options{Seed: seed, Nodes: 4, Replicas: 3, Moves: 1, Proxies: 1})
	must(t, err)
	t.Cleanup(func() { must(t, c.close()) })
	c.mover.left = 0
	must(t, c.until("the start", 20*time.Second, func() bool { return c.mover.doing == "" && c.proxies[0].proxy.ready }))
	y := &fakeTenancy{calm: c, servers: slices.Concat(c.nodes, c.proxies), writing: map[*simNode]int{}, tenants: []*tenant{
		{prefix: "bytes/", quota: usage.Amount{Bytes: 8 << 10}, fills: true},
		{prefix: "free/"},
		{prefix: "keys/", quota: usage.Amount{Keys: 64}, fills: true},
		{prefix: "roomy/", quota: usage.Amount{Bytes: 256 << 10, Keys: 2 * tenantKeys}},
	}}
	quotas := 0
	for _, e := range y.tenants {
		if e.quota != (usage.Amount{}) {
			quotas++
			quota := &placementpb.PrefixQuota{Prefix: []byte(e.prefix), Bytes: proto.Int64(e.quota.Bytes), Keys: proto.Int64(e.quota.Keys)}
			c.mover.run(&placementpb.PlacementRequest{
				Action: placementpb.PlacementRequest_ACTION_SET_POLICY, Policy: &placementpb.PolicyChange{Subject: &placementpb.PolicyChange_Quota{Quota: quota}},
			}, true, func(bool) {})
		}
	}
	must(t, c.until("the quotas", 20*time.Second, func() bool {
		return !slices.ContainsFunc(y.servers, func(n *simNode) bool { return len(n.front().Policy.Current().GetQuotas()) < quotas })
	}))
	return y
}

// disturb begins a split, a move or a failover, in turn.
func (y *fakeTenancy) disturb(t *testing.T, round int) {
	switch round % 3 {
	case 0:
		for _, e := range y.tenants {
			startSplit(y.pick().core.Router, y.pick().core.Client, e.key(y.rng.IntN(tenantKeys)), func(*placementpb.SplitResult, error) {})
		}
	case 1:
		for range 4 {
			y.mover.move(false)
		}
	case 2:
		must(t, y.sequencerNode(t).crashFor(500*time.Millisecond, deathNoticed))
	}
}

// In each round, the full prefixes lose half of their keys and fill up again during a disturbance.
func TestPrefixQuotasHoldThroughSplitsMovesAndFailovers(t *testing.T) {
	t.Parallel()
	seeds, rounds := uint64(3), 6
	if testing.Short() || testcluster.RaceDetector {
		seeds, rounds = 1, 3
	}
	for seed := range number(t, "HAWSER_SIM_SEEDS", seeds) {
		t.Run(fmt.Sprint("seed", seed+1), func(t *testing.T) { simulateTenancy(t, seed+1, rounds) })
	}
}

func simulateTenancy(t *testing.T, seed uint64, rounds int) {
	y := newTenancy(t, seed)
	for round := range rounds {
		for _, e := range y.tenants {
			if from := y.rng.IntN(tenantKeys / 2); e.fills {
				n := y.pick()
				y.await(t, n, "a delete", func(t *background.Task) {
					_, _ = y.do(t, n, &mvcc.Request{DeleteRange: &pb.DeleteRangeRequest{Key: e.key(from), RangeEnd: e.key(from + tenantKeys/2)}}) // it may fail
				})
			}
			e.accepted, e.rejected = 0, 0
		}
		y.disturb(t, round)
		must(t, y.until("progress of every tenant", 30*time.Second, func() bool {
			y.startClients()
			return !slices.ContainsFunc(y.servers, func(n *simNode) bool { return n.down || y.writing[n] != n.life }) &&
				!slices.ContainsFunc(y.tenants, func(e *tenant) bool {
					return e.fills && (e.rejected < 10 || e.accepted == 0) || !e.fills && e.accepted < 20
				})
		}))
	}
	y.resting = true
	must(t, y.pass(3*time.Second))
	for _, n := range y.servers {
		for _, e := range y.tenants {
			y.await(t, n, "a measurement", func(task *background.Task) {
				held, ok := y.audit(task, n, e)
				for _, s := range n.front().Policy.Gate.Measure(task, []byte(e.prefix)) {
					if !ok || !s.Measured || s.Used != held {
						t.Errorf("server %d measures %s as %+v (%t), but it holds %+v (%t)", n.index, e.prefix, s.Used, s.Measured, held, ok)
					}
				}
			})
		}
	}
	for _, e := range y.tenants {
		t.Logf("%s: quota %+v, peak %+v", e.prefix, e.quota, e.peak)
		if e.fills && (e.peak.Bytes < e.quota.Bytes*9/10 || e.peak.Keys < e.quota.Keys*9/10) {
			t.Errorf("%s rejected puts, but never held more than %+v", e.prefix, e.peak)
		}
	}
	moved := slices.ContainsFunc(y.mover.ranges(), func(d *rangepb.RangeDescriptor) bool { return d.ReplicaOn(y.nodes[3].id()) != nil })
	if ranges := len(y.mover.ranges()); ranges < 5 || !moved {
		t.Errorf("there are %d ranges, and one has moved: %t", ranges, moved)
	}
}
