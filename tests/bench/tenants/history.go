package main

import (
	"context"
	"fmt"
	"net/http"
	"regexp"
	"strconv"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/bench/harness"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

const (
	// A write overwrites keysPerWrite of a client's historyKeys.
	historyKeys, keysPerWrite = 50, 5
	// keeperEvery is how many writes the others make for each of the tenant that keeps its history.
	keeperEvery = 100
	// roundPasses is how many passes a node gathers the compactions of five minutes into.
	roundPasses = 5
)

// historyNode is one node whose clients overwrite their keys.
type historyNode struct {
	*sharedCluster
	o options
	// keeper keeps 30 days of history. It may be nil.
	keeper *client
	// prefix returns what a client puts before its keys.
	prefix func(i int) string
}

// startPlain starts a node without tenants, whose clients store the keys that tenants would.
func startPlain(ctx context.Context, o options, binary string) (*historyNode, error) {
	binary, err := harness.Binary("hawser", binary)
	if err != nil {
		return nil, err
	}
	c, err := harness.Start(ctx, processes.Options{Binary: binary, Dir: o.dir, Members: 1, Flags: []string{"--bcrypt-cost", "4", "--auth-token-ttl", "86400"}})
	if err != nil {
		return nil, err
	}
	n := &historyNode{sharedCluster: &sharedCluster{Cluster: c}, o: o, prefix: func(i int) string { return prefixOf(tenantName(i)) }}
	for range o.tenants {
		n.tenants = append(n.tenants, client{conn: c.Conns[0]})
	}
	if err = c.AwaitVersion(ctx); err != nil {
		c.Stop()
	}
	return n, err
}

// startTenants starts a node with tenants, and perhaps with one more that keeps its history.
func startTenants(ctx context.Context, o options, keeps bool) (n *historyNode, err error) {
	if n, err = startPlain(ctx, o, o.hawser); err != nil {
		return nil, err
	}
	n.prefix = func(int) string { return "" }
	err = n.enableAuth(ctx)
	for i := 0; err == nil && i < o.tenants; i++ {
		n.tenants[i], err = n.addTenant(ctx, tenantName(i), 0)
	}
	if err == nil && keeps {
		n.keeper = new(client)
		if *n.keeper, err = n.addTenant(ctx, "keeper", 0); err == nil {
			_, err = adminpb.NewTenantsClient(n.root).SetTenant(ctx, &adminpb.SetTenantRequest{Name: "keeper", RetentionSeconds: 30 * 24 * 3600})
		}
	}
	if err != nil {
		n.Stop()
	}
	return n, err
}

// write makes the write with a number, for the clients in turn, and returns its revision.
func (n *historyNode) write(ctx context.Context, number int) (int64, error) {
	i, txn := number%len(n.tenants), &pb.TxnRequest{}
	for k := range keysPerWrite {
		name := key((number/len(n.tenants)*keysPerWrite + k) % historyKeys)
		txn.Success = append(txn.Success, harness.PutOp(append([]byte(n.prefix(i)), name...), randomValue(n.o.valueBytes)))
	}
	if n.keeper != nil && number%keeperEvery == 0 {
		if _, err := pb.NewKVClient(n.keeper).Txn(ctx, txn); err != nil {
			return 0, err
		}
	}
	resp, err := pb.NewKVClient(n.tenants[i]).Txn(ctx, txn)
	return resp.GetHeader().GetRevision(), err
}

// measureDisk watches the disks of two nodes whose tenants compact once a period, each at its own
// moment and a period behind. One node also has a tenant that keeps its history.
func measureDisk(ctx context.Context, o options) error {
	var late [2]float64
	err := harness.Together(ctx, 2, func(ctx context.Context, run int) error {
		n, err := startTenants(ctx, o, run == 1)
		if err != nil {
			return err
		}
		defer n.Stop()
		sizes, err := n.watchDisk(ctx)
		if err != nil {
			return err
		}
		removed, err := n.removed(ctx)
		fmt.Printf("keeper %t: %d versions removed; MB on disk after each period: %.0f\n", run == 1, removed, sizes)
		for _, size := range sizes[len(sizes)/2:] {
			late[run] += size / float64(len(sizes)-len(sizes)/2)
		}
		return err
	})
	if err != nil {
		return err
	}
	written := float64(o.versions*o.periods*o.valueBytes) / 1e6
	fmt.Printf("%.0f MB written; mean of the second half: %.0f MB, and %.0f MB beside a tenant that keeps %.0f MB: %.2fx\n",
		written, late[0], late[1], written/keeperEvery, late[1]/late[0])
	return nil
}

// watchDisk writes o.versions in each period, and returns the megabytes on disk after each.
func (n *historyNode) watchDisk(ctx context.Context) (sizes []float64, _ error) {
	writes, clients := n.o.versions/keysPerWrite, len(n.tenants)
	previous := make([]int64, clients)
	for period := range n.o.periods {
		began := time.Now()
		err := harness.Each(ctx, putsInFlight, writes, func(ctx context.Context, _, i int) error {
			if err := harness.Pause(ctx, time.Until(began.Add(n.o.period*time.Duration(i)/time.Duration(writes)))); err != nil {
				return err
			}
			revision, err := n.write(ctx, period*writes+i)
			for c := i * clients / writes; err == nil && c < (i+1)*clients/writes; c++ {
				if previous[c] > 0 {
					_, err = pb.NewKVClient(n.tenants[c]).Compact(ctx, &pb.CompactionRequest{Revision: previous[c]})
				}
				previous[c] = revision
			}
			return err
		})
		if err != nil {
			return sizes, err
		}
		sizes = append(sizes, float64(n.Members[0].DiskBytes())/1e6)
	}
	return sizes, nil
}

// cost is a node's CPU time for some work.
type cost struct {
	cpu   time.Duration
	count int64
}

func (c *cost) add(other cost) { c.cpu, c.count = c.cpu+other.cpu, c.count+other.count }

// each returns microseconds.
func (c cost) each() float64 { return float64(c.cpu.Microseconds()) / float64(c.count) }

// cpuOf returns the node's CPU time for some work and for the background work that follows.
func (n *historyNode) cpuOf(ctx context.Context, work func() error) (time.Duration, error) {
	const idle = 40 * time.Millisecond
	before, err := n.Usages()
	if err == nil {
		err = work()
	}
	for last := before; err == nil; {
		var now harness.Usages
		if now, err = n.Usages(); err == nil && now.Sum().CPU-last.Sum().CPU < idle {
			return last.Sum().CPU - before.Sum().CPU, nil
		} else if err == nil {
			last, err = now, harness.Pause(ctx, 500*time.Millisecond)
		}
	}
	return 0, err
}

var removedMetric = regexp.MustCompile(`(?m)^etcd_debugging_mvcc_db_compaction_keys_total (\S+)`)

func (n *historyNode) removed(ctx context.Context) (int64, error) {
	code, page, err := n.Members[0].Get(ctx, "/metrics")
	match := removedMetric.FindStringSubmatch(page)
	if err != nil || code != http.StatusOK || match == nil {
		return 0, fmt.Errorf("no count of removed versions: status %d, %v", code, err)
	}
	count, err := strconv.ParseFloat(match[1], 64)
	return int64(count), err
}

// round writes o.versions, and then compacts physically into the round before: the whole node at
// once, or the tenants in groups, each at its own revision. It returns what both parts cost.
func (n *historyNode) round(ctx context.Context, number int, revisions *[]int64) (writing, removing cost, err error) {
	writes, previous := n.o.versions/keysPerWrite, *revisions
	*revisions, writing.count = make([]int64, writes), int64(n.o.versions)
	writing.cpu, err = n.cpuOf(ctx, func() error {
		return harness.Each(ctx, putsInFlight, writes, func(ctx context.Context, _, i int) (err error) {
			(*revisions)[i], err = n.write(ctx, number*writes+i)
			return err
		})
	})
	if err != nil || previous == nil {
		return writing, removing, err
	}
	before, err := n.removed(ctx)
	if err != nil {
		return writing, removing, err
	}
	compact := func(ctx context.Context, c client, revision int64) error {
		_, err := pb.NewKVClient(c).Compact(ctx, &pb.CompactionRequest{Revision: revision, Physical: true})
		return err
	}
	removing.cpu, err = n.cpuOf(ctx, func() (err error) {
		if n.root.conn == nil {
			return compact(ctx, n.tenants[0], previous[writes/2])
		}
		clients := len(n.tenants)
		for group := 0; err == nil && group < roundPasses; group++ {
			first, end := group*clients/roundPasses, (group+1)*clients/roundPasses
			err = harness.Together(ctx, end-first, func(ctx context.Context, i int) error {
				return compact(ctx, n.tenants[first+i], previous[(first+i)*writes/clients])
			})
		}
		return err
	})
	if err == nil {
		removing.count, err = n.removed(ctx)
		removing.count -= before
	}
	return writing, removing, err
}

// compareRounds has two nodes take turns, and prints their costs. Two rounds fill the history first.
func compareRounds(ctx context.Context, o options, names [2]string, start [2]func() (*historyNode, error)) error {
	var nodes [2]*historyNode
	for i := range nodes {
		var err error
		if nodes[i], err = start[i](); err != nil {
			return err
		}
		defer nodes[i].Stop()
	}
	var revisions [2][]int64
	var writing, removing [2]cost
	for number := range 2 + (o.turns+4)/5 {
		for _, i := range []int{number % 2, 1 - number%2} {
			w, r, err := nodes[i].round(ctx, number, &revisions[i])
			if err != nil {
				return fmt.Errorf("%s: %w", names[i], err)
			}
			fmt.Printf("round %d %s: %v for %d written, %v for %d removed\n", number, names[i], w.cpu, w.count, r.cpu, r.count)
			if number >= 2 {
				writing[i].add(w)
				removing[i].add(r)
			}
		}
	}
	for i, r := range removing {
		// The fixed cost of a pass would be taken for the cost of its few versions.
		if r.count < writing[i].count/2 {
			return fmt.Errorf("%s: only %d of %d versions were removed; raise -versions", names[i], r.count, writing[i].count)
		}
	}
	for what, c := range map[string][2]cost{"written": writing, "removed": removing} {
		fmt.Printf("CPU per version %s: %.2f µs %s, %.2f µs %s: %.2fx (%d and %d versions)\n",
			what, c[0].each(), names[0], c[1].each(), names[1], c[1].each()/c[0].each(), c[0].count, c[1].count)
	}
	return nil
}

// measureCollection compares the CPU of removing a version with and without tenants.
func measureCollection(ctx context.Context, o options) error {
	return compareRounds(ctx, o, [2]string{"without tenants", "with tenants"}, [2]func() (*historyNode, error){
		func() (*historyNode, error) { return startPlain(ctx, o, o.hawser) },
		func() (*historyNode, error) { return startTenants(ctx, o, true) },
	})
}

// comparePlainCPU compares a node without tenants with one of an earlier release.
func comparePlainCPU(ctx context.Context, o options) error {
	return compareRounds(ctx, o, [2]string{"in the release", "now"}, [2]func() (*historyNode, error){
		func() (*historyNode, error) { return startPlain(ctx, o, o.release) },
		func() (*historyNode, error) { return startPlain(ctx, o, o.hawser) },
	})
}
