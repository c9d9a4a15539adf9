package simulation

import (
	"bytes"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"text/tabwriter"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

var (
	rewriteTraffic = flag.Bool("rewrite", false, "make the counts of TestTrafficBudget its budgets")
	hundredNodes   = flag.Bool("hundred", false, "run TestTrafficBudget with 100 nodes, too, which takes over a minute")
)

const (
	// trafficWindow is the length of a measurement. Each node makes one call in it.
	trafficWindow = time.Second
	// trafficIdleTicks keeps the ranges active from one kind of write to the next.
	trafficIdleTicks = 60
	trafficReplicas  = 3
)

// roles are the columns of a budget.
var roles = [...]string{"sequencer", "voter", "outside"}

// trafficRow has the volume of the busiest node of each role in one window.
type trafficRow struct {
	load   string
	byRole [len(roles)]volume
}

// TestTrafficBudget: no node sends and receives more than the budget of its role, which is in
// testdata/traffic. The rows of calls leave out what an idle node exchanges.
//
// The work of each node is the same at every size. It has replicas of three ranges and leads one,
// and its client uses ranges that the next nodes lead.
func TestTrafficBudget(t *testing.T) {
	for _, nodes := range []int{3, 9, 30, 100} {
		t.Run(fmt.Sprint(nodes), func(t *testing.T) {
			if nodes == 100 && !*hundredNodes {
				t.Skip("-hundred runs it")
			}
			if nodes > 9 && testing.Short() {
				t.Skip("make test-long runs it")
			}
			t.Parallel()
			rows, file := newRing(t, nodes).measure(), fmt.Sprintf("testdata/traffic/%d.txt", nodes)
			if *rewriteTraffic {
				must(t, os.WriteFile(file, formatTraffic(rows), 0o644))
			}
			t.Logf("messages/bytes:\n%s", formatTraffic(rows))
			budgets := readTraffic(t, file)
			for _, row := range rows {
				for role, got := range row.byRole {
					if want := budgets[row.load][role]; !got.within(want) {
						t.Errorf("%s, %s: %+v exceeds the budget %+v", row.load, roles[role], got, want)
					}
				}
			}
		})
	}
}

// within allows a twentieth and one small message more, because periodic messages cross the edges
// of a window, and revisions and terms vary in length.
func (v volume) within(budget volume) bool {
	return v.messages <= budget.messages*21/20+1 && v.bytes <= budget.bytes*21/20+64
}

func formatTraffic(rows []trafficRow) []byte {
	var text bytes.Buffer
	table := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	fmt.Fprintf(table, "messages/bytes\t%s\n", strings.Join(roles[:], "\t"))
	for _, row := range rows {
		fmt.Fprint(table, row.load)
		for _, v := range row.byRole {
			fmt.Fprintf(table, "\t%d/%d", v.messages, v.bytes)
		}
		fmt.Fprintln(table)
	}
	_ = table.Flush() // a buffer does not fail
	return text.Bytes()
}

func readTraffic(t *testing.T, file string) map[string][len(roles)]volume {
	text, err := os.ReadFile(file)
	must(t, err)
	budgets := map[string][len(roles)]volume{}
	for _, line := range strings.Split(strings.TrimSpace(string(text)), "\n")[1:] {
		fields := strings.Fields(line)
		var byRole [len(roles)]volume
		for role, cell := range fields[1:] {
			_, err := fmt.Sscanf(cell, "%d/%d", &byRole[role].messages, &byRole[role].bytes)
			must(t, err)
		}
		budgets[fields[0]] = byRole
	}
	return budgets
}

// ring is a world in which range i is on the three nodes from index i on. The first of them leads
// it, and node 0 has the sequencer.
type ring struct {
	*world
	t *testing.T
}

func newRing(t *testing.T, nodes int) ring {
	opt := Options{Seed: 1, Nodes: nodes, Replicas: trafficReplicas, Shards: 1, IdleTicks: trafficIdleTicks, Registers: true}
	for i := 1; i < nodes; i++ {
		opt.Boundaries = append(opt.Boundaries, fmt.Appendf(nil, "%03d", i))
	}
	r := ring{quiet(t, opt), t}
	r.net.opt.MinDelay, r.net.opt.MaxDelay = time.Millisecond, time.Millisecond
	r.await("the newest cluster version", func() bool {
		return !slices.ContainsFunc(r.nodes, func(n *simNode) bool { return n.core.Version.Current() != placementpb.MaxVersion })
	})
	r.placeSequencer(t, r.nodes[0])
	off := false
	r.await("a planner that is off", func() bool {
		r.request(&placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_SET, Settings: &placementpb.Settings{PlannerOff: proto.Bool(true)}},
			func(res *placementpb.PlacementResult) {
				off = res != nil && !res.Refused && res.Outcome == placementpb.PlacementOutcome_PLACEMENT_OUTCOME_DONE
			})
		return off
	})
	r.await("the replicas' moves", r.placeReplicas)
	r.window(r.put)
	r.await("the leaders' moves", r.placeLeaders)
	return r
}

// node returns the node at a position, and key a key of the range that it leads.
func (r ring) node(i int) *simNode { return r.nodes[i%len(r.nodes)] }
func (r ring) key(i int) []byte    { return fmt.Appendf(nil, "%03d/key", i%len(r.nodes)) }

func (r ring) descriptor(i int) *rangepb.RangeDescriptor {
	return r.nodes[0].core.Router.Directory().Lookup(r.key(i))
}

func (r ring) request(req *placementpb.PlacementRequest, done func(*placementpb.PlacementResult)) {
	req.Permit = placementpb.Unchecked
	r.nodes[0].core.Client.Placement(req, func(res *placementpb.PlacementResult, _ error) { done(res) })
}

// placeReplicas asks for the next move of each range, and reports whether none is left.
func (r ring) placeReplicas() (placed bool) {
	placed = true
	for i := range r.nodes {
		d := r.descriptor(i)
		if len(d.Replicas) > trafficReplicas || len(d.Voters()) < trafficReplicas {
			placed = false
			continue
		}
		homes := []uint64{r.node(i).id(), r.node(i + 1).id(), r.node(i + 2).id()}
		if from := slices.IndexFunc(d.Replicas, func(x *rangepb.Replica) bool { return !slices.Contains(homes, x.NodeId) }); from >= 0 {
			placed = false
			to := homes[slices.IndexFunc(homes, func(id uint64) bool { return d.ReplicaOn(id) == nil })]
			r.request(&placementpb.PlacementRequest{
				Action: placementpb.PlacementRequest_ACTION_MOVE, RangeId: d.RangeId, NodeId: d.Replicas[from].NodeId, TargetNodeId: to,
			}, func(*placementpb.PlacementResult) {}) // a rejected one is asked for again
		}
	}
	return placed
}

// placeLeaders is placeReplicas for the leaders.
func (r ring) placeLeaders() (placed bool) {
	placed = true
	for i, n := range r.nodes {
		id := r.descriptor(i).RangeId
		if n.core.Ranges.Readers.LedIn(id) != 0 {
			continue
		}
		placed = false
		for _, other := range []*simNode{r.node(i + 1), r.node(i + 2)} {
			other.core.Ranges.Leaders.Transfer(id, n.id(), func(error) {})
		}
	}
	return placed
}

// await repeats a step on each tick until it is done.
func (r ring) await(what string, step func() (done bool)) {
	r.t.Helper()
	for deadline := r.time.now + 2*time.Minute; !step(); r.run(tickInterval) {
		if r.time.now > deadline {
			r.t.Fatalf("waiting for %s: %s", what, r.pending())
		}
	}
}

// run lets time pass. Unlike pass, it has the nodes work only once for all timers of a moment,
// which a large world needs to be quick.
func (r ring) run(d time.Duration) {
	r.t.Helper()
	end := r.time.now + d
	r.time.after(d, func() {})
	for r.time.now < end {
		r.time.fire()
		for len(r.time.timers) > 0 && r.time.timers[0].at <= r.time.now {
			r.time.fire()
		}
		r.until(r.t, 0, "the work of a moment", func() bool { return true })
	}
}

func (r ring) measure() []trafficRow {
	calls := []struct {
		name  string
		start func(i int, done func(error))
	}{{"put", r.put}, {"get", r.get}, {"transaction", r.transact}, {"lease-and-put", r.putLeased}}
	// The first pass finds the leaders and marks the fast ranges.
	for _, c := range calls {
		r.window(c.start)
	}
	r.run(trafficWindow)
	idle := r.window(nil)
	rows := []trafficRow{r.busiest("idle-active", idle, nil)}
	for _, c := range calls {
		if c.name == "get" {
			r.run(trafficWindow) // The last puts are dated in the meta log up to a second later.
		}
		rows = append(rows, r.busiest(c.name, r.window(c.start), idle))
	}
	r.await("quiesced ranges", func() bool {
		return !slices.ContainsFunc(r.nodes, func(n *simNode) bool { return len(n.core.Ranges.Loaded()) > 0 })
	})
	r.run(2 * trafficWindow)
	return append(rows, r.busiest("idle-quiesced", r.window(nil), nil))
}

// window counts the traffic while the nodes make a call each, in turn. start may be nil.
func (r ring) window(start func(i int, done func(error))) traffic {
	r.t.Helper()
	counted, open := traffic{}, 0
	for i := 0; start != nil && i < len(r.nodes); i++ {
		open++
		// The last call leaves time for what follows it.
		at := trafficWindow * 3 / 4 * time.Duration(i) / time.Duration(len(r.nodes))
		r.time.after(at.Truncate(time.Millisecond), func() {
			start(i, func(err error) {
				r.failedIf(err)
				open--
			})
		})
	}
	r.net.traffic = counted
	r.run(trafficWindow)
	r.await("the answers", func() bool { return open == 0 })
	r.net.traffic = nil
	return counted
}

// busiest returns the row of a window, less what each node exchanged in another.
func (r ring) busiest(load string, counted, less traffic) trafficRow {
	row, voters := trafficRow{load: load}, r.nodes[0].core.Meta.VoterNodes()
	for i, n := range r.nodes {
		most := &row.byRole[2]
		if i == 0 {
			most = &row.byRole[0]
		} else if slices.Contains(voters, n.id()) {
			most = &row.byRole[1]
		}
		most.messages = max(most.messages, counted[i].messages-less[i].messages)
		most.bytes = max(most.bytes, counted[i].bytes-less[i].bytes)
	}
	return row
}

// largePut has a value of 2 KB that does not compress.
func (r ring) largePut(rangeIndex int) *pb.PutRequest {
	value := make([]byte, 2000)
	for i := range value {
		value[i] = byte(r.rng.Uint32())
	}
	return &pb.PutRequest{Key: r.key(rangeIndex), Value: value}
}

func (r ring) call(i int, req *mvcc.Request, done func(error)) {
	r.node(i).core.Router.Start(req, inline, func(_ *mvcc.Result, err error) { done(err) })
}

func (r ring) put(i int, done func(error)) { r.call(i, &mvcc.Request{Put: r.largePut(i + 1)}, done) }

func (r ring) get(i int, done func(error)) {
	r.call(i, &mvcc.Request{Range: &pb.RangeRequest{Key: r.key(i + 1)}}, done)
}

func (r ring) transact(i int, done func(error)) {
	r.call(i, &mvcc.Request{Txn: &pb.TxnRequest{Success: []*pb.RequestOp{
		{Request: &pb.RequestOp_RequestPut{RequestPut: r.largePut(i + 1)}},
		{Request: &pb.RequestOp_RequestPut{RequestPut: r.largePut(i + 2)}},
	}}}, done)
}

func (r ring) putLeased(i int, done func(error)) {
	lease := r.tick()
	r.node(i).core.Client.GrantLease("", 0, lease, 3600, func(_ *placementpb.LeaseAnswer, err error) {
		if err != nil {
			done(err)
			return
		}
		r.time.after(0, func() { r.call(i, putOf(string(r.key(i+1))+"/leased", lease), done) })
	})
}

// Members do not ping an idle peer, but must know that it is silent before they send it a write.
func TestSilenceOfAnIdlePeerIsNoticed(t *testing.T) {
	w := sixNodes(t)
	silent := func() bool { return w.nodes[4].core.Keyspace.Ranges.Unreachable(w.nodes[5].id()) }
	silent()
	w.pass(t, time.Second)
	w.net.isolate(5, 0, 1, 2, 3, 4)
	w.until(t, 2500*time.Millisecond, "the silence", silent)
	w.net.heal()
	w.until(t, 5*time.Second, "an answer", func() bool { return !silent() })
}

// A node probes only two voters. Whichever fails, it soon reads in one round trip again.
func TestFailedWitnessIsReplaced(t *testing.T) {
	w := sixNodes(t)
	w.net.opt.MinDelay, w.net.opt.MaxDelay = time.Millisecond, time.Millisecond
	query := func() time.Duration {
		began, done := w.time.now, false
		w.nodes[5].core.Client.Query(placementpb.Unchecked, nil, func(*placementpb.QueryAnswer, error) { done = true })
		w.until(t, 2*tickInterval, "an answer", func() bool { return done })
		return w.time.now - began
	}
	for voter := 1; voter <= 4; voter++ {
		w.pass(t, time.Second)
		w.net.block(voter, 5)
		query()
		if took := query(); took > 3*time.Millisecond {
			t.Errorf("without voter %d, the second query takes %v", voter, took)
		}
		w.net.heal()
	}
}
