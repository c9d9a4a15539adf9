package node

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/range/compactor"
)

// awaitFor is how long a read may wait inside a range. The router's request timeout, at most
// 105 s, comes first.
const awaitFor = 2 * time.Minute

// leaseTick is the resolution of the lease clock. It is not the heartbeat interval: a long one
// would delay expiry, and with a short one a busy node drops ticks and the clock runs slow.
const leaseTick = 100 * time.Millisecond

// StartTasks starts the background work that a node does from the moment its data is open. The
// server and the simulation both call it, before Begin, and stop the group before Close. fail is
// told of a fault that must end the node.
func (c *Core) StartTasks(g *background.Group, fail func(error)) {
	c.cfg.startMonitor(g, func() (uint64, bool) { return c.Store.Stats().BatchBytes, c.engine.Pressure() > 0 }, c.peers.Reachable)
	c.engine.StartTending(g)
	c.Ranges.StartPrefetch(g)
	c.Ranges.StartFlowControl(g, c.peers.Congested, c.peers.SendDelay, c.cfg.electionTimeout())
	heartbeat := c.cfg.Tick
	awaitTicks := ticksOf(awaitFor, heartbeat)
	g.Every(heartbeat, func(*background.Task) { c.Tick(awaitTicks) })
	c.Members.Start(g, fail)
	c.Placement.Start(g)
	c.expirer.Start(g)
	c.Watch.StartTasks(g)
	c.Policy.Start(g)
	faulted := func(what string) func(error) {
		return func(err error) {
			if isDamage(err) {
				c.Integrity.Report(what, err)
			} else if c.Err() == nil { // otherwise the store reports the fault
				fail(err)
			}
		}
	}
	g.GoChecked(compacting{c}.run, faulted("compaction, which has stopped"))
	g.GoChecked(c.Materialiser.Run, faulted("a large deletion, which has stopped"))
	c.self.record.Start(g, c.DB, c.engine.Fault.Write, faulted("the cluster record, which is no longer stored"))
	g.Every(leaseTick, func(*background.Task) { c.Placement.TickLeases() })
	c.reclaimer.Start(g)
	c.scratch.Start(g, c.log)
	if !c.cfg.embedded {
		compactor.StartMemoryReclaim(g, c.Router.Responses().Held)
	}
	c.cfg.Ceiling.Start(g)
	if c.cfg.Heap != nil {
		compactor.Idle{
			Heap: c.cfg.Heap, Engine: c.engine, ReleaseVersions: c.MVCC.ReleaseMemory, LowDisk: c.LowSpace, Interval: c.cfg.IdleInterval,
		}.Start(g)
	}
	c.Integrity.Start(g)
	c.Outages.Start(g)
	markWriterOf(c).Start(g)
	g.Go(func(t *background.Task) {
		for running := true; running; {
			running = t.Sleep(t.OnGrid(time.Second))
			c.Ranges.LogSplits()
		}
	})
}

// StartMemberTasks starts the background work that begins when the node has joined its cluster.
func (c *Core) StartMemberTasks(g *background.Group) {
	checkClientOf(c.Frontend).StartPeriodic(g, c.cfg.CorruptCheckTime, func() bool { return c.leads() && c.Version.Known() })
	startScrub(g, c)
	startAutoCompaction(g, c)
	startRetention(g, c)
	startBackups(c, g)
	startFollower(c, g)
	c.watchdog().Start(g)
	g.Go(func(t *background.Task) {
		c.Statistics.Start()
		defer c.Statistics.Stop()
		t.Sleep(background.Forever)
	})
	enforceQuota(c, g)
	startDiskTrend(g, c)
	c.events.Start(g)
	c.Leaders.Start(g)
	c.pulse.Start(g)
	g.Every(time.Second, func(*background.Task) { reportStall(c) })
	g.Every(max(time.Second, c.cfg.electionTimeout()), func(*background.Task) { c.Ranges.Snapshots.Review() })
}

// runTask is background.Run for a task that can fail. It tells a deadline from a cancellation.
func runTask(ctx context.Context, f func(*background.Task) error) error {
	err := context.Canceled // unless the task runs
	background.Run(ctx, func(t *background.Task) { err = f(t) })
	if errors.Is(err, context.Canceled) && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return fmt.Errorf("%s%w", strings.TrimSuffix(err.Error(), context.Canceled.Error()), ctx.Err())
	}
	return err
}
