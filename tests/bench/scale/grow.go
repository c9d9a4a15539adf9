package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"regexp"
	"slices"
	"strconv"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/bench/harness"
)

const (
	firstNodes, grownNodes = 3, 6
	growGroups             = 64
)

// growth is one run: load three nodes, grow to six, drain one and kill another.
type growth struct {
	*options
	c    *cluster
	data bulk
	load *steadyLoad
	// reference has the p99 of each kind of request before the cluster grows.
	reference map[string]float64
	// rangeBytes has the size of each range when it was last listed, and installs the number
	// of its snapshots that were already counted.
	rangeBytes, installs map[uint64]int64
}

func (o *options) grow(ctx context.Context) error {
	c, err := o.startHawser(ctx, firstNodes)
	if err != nil {
		return err
	}
	defer c.stop()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	g := &growth{
		options: o, c: c, data: bulk{keys: max(1, o.megabytes*1e6/o.bulkValue), value: o.bulkValue, groups: growGroups},
		load:      newSteadyLoad(ctx, c.clients, growGroups, o.value),
		reference: map[string]float64{}, rangeBytes: map[uint64]int64{}, installs: map[uint64]int64{},
	}
	defer g.load.end()
	for _, phase := range []func(context.Context) error{g.fill, g.measureBaseline, g.addNodes, g.drainNode, g.killNode, g.checkData} {
		if err := phase(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (g *growth) fill(ctx context.Context) error {
	settings := &adminpb.ClusterSettings{RepairAfterMs: new(uint64(g.repairAfter.Milliseconds()))}
	if g.rangeMaxMiB > 0 {
		settings.RangeMaxBytes = new(uint64(g.rangeMaxMiB * (1 << 20)))
	}
	if _, err := g.c.admin.SetSettings(ctx, &adminpb.SetSettingsRequest{Settings: settings}); err != nil {
		return err
	}
	say("LOAD %d MB in values of %d bytes into %d nodes", g.data.bytes()/1e6, g.data.value, firstNodes)
	start := time.Now()
	if err := g.data.load(ctx, g.c, g.loaders); err != nil {
		return err
	}
	say("loaded in %.0f s, %.0f MB/s", time.Since(start).Seconds(), float64(g.data.bytes())/1e6/time.Since(start).Seconds())
	if err := g.load.fill(ctx); err != nil {
		return err
	}
	if _, err := g.c.awaitStill(ctx, g.still); err != nil {
		return err
	}
	if _, err := g.showPlacement(ctx, g.c.names()); err != nil {
		return err
	}
	say("automatic splits: %d ranges, the largest has %d MB", len(g.rangeBytes), slices.Max(slices.Collect(maps.Values(g.rangeBytes)))/1e6)
	return g.showMemory()
}

func (g *growth) measureBaseline(ctx context.Context) error {
	say("BASELINE %d puts/s of %d bytes, %d lists/s of %d keys, %d watches", g.putRate, g.value, g.listRate, liveKeys, growGroups)
	if err := g.load.startWatches(ctx); err != nil {
		return err
	}
	g.load.startPuts(g.putRate)
	g.load.startLists(g.listRate)
	// The first requests wake the ranges, and would raise the reference.
	if err := harness.Pause(ctx, g.baseline/4); err != nil {
		return err
	}
	g.showClients("warm-up", time.Now(), false)
	if err := harness.Pause(ctx, g.baseline); err != nil {
		return err
	}
	g.reference = g.showClients("baseline", time.Now(), false)
	return nil
}

func (g *growth) addNodes(ctx context.Context) error {
	say("GROW from %d to %d nodes", firstNodes, grownNodes)
	var diskBefore []int64
	for _, m := range g.c.Members {
		diskBefore = append(diskBefore, m.DiskBytes())
	}
	g.movedBytes()
	start := time.Now()
	for len(g.c.Members) < grownNodes {
		if err := g.c.addNode(ctx); err != nil {
			return err
		}
	}
	// An idle planner has not finished if it has not begun.
	if err := g.c.await(ctx, "the first move", func(st *adminpb.ClusterStatusResponse) bool {
		return st.GetJobs() > 0 || time.Since(start) > time.Minute || !slices.ContainsFunc(st.Nodes, func(n *adminpb.NodeStatus) bool { return n.Replicas == 0 })
	}); err != nil {
		return err
	}
	end, err := g.c.awaitStill(ctx, g.still)
	if err != nil {
		return err
	}
	say("the planner finished by itself after %.0f s", end.Sub(start).Seconds())
	g.showClients("grow", end, true)
	held, err := g.showPlacement(ctx, g.c.names())
	if err != nil {
		return err
	}
	g.showMoved(g.data.bytes() * replicas * (grownNodes - firstNodes) / grownNodes)
	if err := g.showMemory(); err != nil {
		return err
	}
	return g.awaitDiskSpace(ctx, diskBefore, held)
}

// awaitDiskSpace waits until each old node has released most of what has left it.
func (g *growth) awaitDiskSpace(ctx context.Context, before []int64, held map[string]int64) error {
	released := func(i int) float64 {
		m := g.c.Members[i]
		return float64(before[i]-m.DiskBytes()) / float64(max(1, g.data.bytes()-held[m.Name]))
	}
	const enough = 0.8
	start := time.Now()
	if err := g.c.poll(ctx, "waiting for disk space", func(context.Context) (bool, error) {
		return min(released(0), released(1), released(2)) >= enough || time.Since(start) > g.reclaim, nil
	}); err != nil {
		return err
	}
	for i, m := range g.c.Members[:firstNodes] {
		say("disk of %s: %d MB before, %d MB after %.0f s more; released %.0f%% of the bytes that left %s",
			m.Name, before[i]/1e6, m.DiskBytes()/1e6, time.Since(start).Seconds(), 100*released(i), verdict(released(i) >= enough, "80%"))
	}
	g.showClients("release", time.Now(), false)
	// Twice the processes share the machine now. This is their latency without any move.
	if err := harness.Pause(ctx, g.baseline); err != nil {
		return err
	}
	g.showClients("at rest", time.Now(), false)
	return nil
}

func (g *growth) drainNode(ctx context.Context) error {
	drained := g.c.Members[0]
	held, err := g.heldBytes(ctx)
	if err != nil {
		return err
	}
	say("DRAIN %s, which has %d MB", drained.Name, held[drained.Name]/1e6)
	start := time.Now()
	if err := g.c.drain(ctx, drained.Name); err != nil {
		return err
	}
	say("empty after %.0f s", time.Since(start).Seconds())
	g.showClients("drain", time.Now(), true)
	if _, err := g.showPlacement(ctx, g.c.names()[1:]); err != nil {
		return err
	}
	g.showMoved(held[drained.Name])
	return g.showMemory()
}

// killNode kills a node that no client is connected to. Puts that it was leading may fail.
func (g *growth) killNode(ctx context.Context) error {
	victim := g.c.Members[grownNodes-1]
	held, err := g.heldBytes(ctx)
	if err != nil {
		return err
	}
	say("KILL %s, which has %d MB; repair-after=%s", victim.Name, held[victim.Name]/1e6, g.repairAfter)
	victim.Kill()
	start := time.Now()
	if err := g.c.await(ctx, "full replication", func(st *adminpb.ClusterStatusResponse) bool {
		return st.Quorum && st.UnavailableRanges+st.UnderReplicatedRanges == 0 &&
			!slices.ContainsFunc(st.Nodes, func(n *adminpb.NodeStatus) bool { return n.Name == victim.Name && n.Replicas > 0 })
	}); err != nil {
		return err
	}
	say("full replication returned unattended %.0f s after the kill", time.Since(start).Seconds())
	g.load.end()
	g.showClients("kill", time.Now(), false)
	if _, err := g.showPlacement(ctx, g.c.names()[1:grownNodes-1]); err != nil {
		return err
	}
	g.showMoved(held[victim.Name])
	return g.showMemory()
}

// checkData compares what the cluster has and has delivered with what was written.
func (g *growth) checkData(ctx context.Context) error {
	start := time.Now()
	if err := g.c.poll(ctx, "waiting for events", func(context.Context) (bool, error) {
		return g.load.delivered.Load() >= g.load.acknowledged.Load() || time.Since(start) > callDeadline, nil
	}); err != nil {
		return err
	}
	count, err := g.c.clients[0].Get(ctx, "/data/", clientv3.WithPrefix(), clientv3.WithCountOnly())
	if err != nil {
		return err
	}
	events, puts, keys := g.load.delivered.Load(), g.load.acknowledged.Load(), int64(g.data.keys+growGroups*liveKeys)
	say("%d events for %d acknowledged puts; %d keys of %d", events, puts, count.Count, keys)
	if events < puts || count.Count != keys {
		return errors.New("events or keys are missing")
	}
	return nil
}

// showClients prints and returns the p99 of each kind of request, from the end of the last
// phase until a time.
func (g *growth) showClients(phase string, until time.Time, targets bool) map[string]float64 {
	p99 := map[string]float64{}
	for i, s := range []*series{&g.load.puts, &g.load.lists, &g.load.events} {
		kind, part := []string{"puts", "lists", "events"}[i], s.take(until)
		p99[kind] = part.p99()
		line := fmt.Sprintf("%s, %s: %d, p99 %.1f ms", phase, kind, len(part.latencies), part.p99())
		if reference := g.reference[kind]; reference > 0 {
			line += fmt.Sprintf(" (%.2fx)", part.p99()/reference)
		}
		line += fmt.Sprintf(", %d errors", part.errors)
		if targets {
			line += " " + verdict(part.p99() <= 2*g.reference[kind], "2x") + " " + verdict(part.errors == 0, "no error")
		}
		if part.first != nil {
			line += fmt.Sprintf("; the first at %v", part.first)
		}
		say("%s", line)
	}
	return p99
}

// heldBytes returns the bulk data on each node, by name.
func (g *growth) heldBytes(ctx context.Context) (map[string]int64, error) {
	list, err := g.c.ranges(ctx)
	held := map[string]int64{}
	for _, r := range list.GetRanges() {
		g.rangeBytes[r.Desc.RangeId] = g.data.bytesIn(r.Desc)
		for _, replica := range r.Desc.Voters() {
			held[list.Nodes[replica.NodeId]] += g.rangeBytes[r.Desc.RangeId]
		}
	}
	return held, err
}

// showPlacement prints how evenly the named nodes are filled.
func (g *growth) showPlacement(ctx context.Context, names []string) (map[string]int64, error) {
	held, err := g.heldBytes(ctx)
	if err != nil {
		return nil, err
	}
	mean, worst, each := float64(g.data.bytes()*replicas)/float64(len(names)), 0.0, ""
	for _, name := range names {
		worst = max(worst, math.Abs(float64(held[name])-mean)/mean)
		each += fmt.Sprintf(" %s=%d", name, held[name]/1e6)
	}
	say("MB per node:%s; within %.1f%% of the mean %s", each, 100*worst, verdict(worst <= 0.15, "15%"))
	return held, nil
}

var installed = regexp.MustCompile(`"msg":"installed a snapshot".*?"range":(\d+)`)

// movedBytes sums the snapshots that the nodes have logged since the last call. So it counts a
// range twice if it moved twice, or needed a second snapshot.
func (g *growth) movedBytes() (bytes, snapshots int64) {
	installs := map[uint64]int64{}
	for _, m := range g.c.Members {
		for _, match := range installed.FindAllStringSubmatch(m.Log(math.MaxInt), -1) {
			id, _ := strconv.ParseUint(match[1], 10, 64)
			installs[id]++
		}
	}
	for id, n := range installs {
		bytes, snapshots = bytes+(n-g.installs[id])*g.rangeBytes[id], snapshots+n-g.installs[id]
	}
	g.installs = installs
	return bytes, snapshots
}

func (g *growth) showMoved(necessary int64) {
	bytes, snapshots := g.movedBytes()
	ratio := float64(bytes) / float64(max(1, necessary))
	say("moved %d MB in %d snapshots, %.2fx the necessary %d MB %s", bytes/1e6, snapshots, ratio, necessary/1e6, verdict(snapshots > 0 && ratio <= 1.3, "1.3x"))
}

func (g *growth) showMemory() error {
	usages, err := g.c.Usages()
	if err != nil {
		return err
	}
	most, each := int64(0), ""
	for i, u := range usages {
		if u.PeakBytes > 0 {
			most, each = max(most, u.PeakBytes), each+fmt.Sprintf(" %s=%d", g.c.Members[i].Name, u.PeakBytes>>20)
		}
	}
	say("peak resident MiB since the start:%s %s", each, verdict(most < 1<<30, "1 GiB"))
	return nil
}
