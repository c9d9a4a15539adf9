package node

import (
	"context"
	"strconv"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/proxy/keyspace"
	"github.com/hawser-kv/hawser/range/compactor"
	"github.com/hawser-kv/hawser/range/stats"
)

// This file has all that only tests and the simulation use. A server leaves it zero, and package embed
// offers no way to it.

// TestHooks let a test change what flags do not reach. Each may be nil.
type TestHooks struct {
	// Tune and TuneServer are called before the core or frontend, and the server, are opened.
	Tune       func(*CoreConfig)
	TuneServer func(*proxy.Config)
	// SRVResolver replaces DNS for --discovery-srv.
	SRVResolver membership.SRVResolver
}

// TestOptions bring rare events within the reach of a short test. Zero is the component's default.
type TestOptions struct {
	// Simulation is nil on a server.
	Simulation Simulation
	// Boundaries are the keys at which a new cluster begins with further ranges, in order and
	// the same on each node.
	Boundaries [][]byte
	// KeepEntries, MaxLogBytes and Seed are those of raftgroup.Config, for all groups.
	KeepEntries, MaxLogBytes, Seed uint64
	// PlanningDelay is placement.Config.TaskDelay, and IdleInterval is compactor.Idle.Interval.
	PlanningDelay func() time.Duration
	IdleInterval  time.Duration
	// MinOverloadWrites and BucketBytes are those of stats.Config.
	MinOverloadWrites, BucketBytes int64
	// ScrubPartBytes is how much the scrub compares at one revision.
	ScrubPartBytes int
	// Materialiser and Leaders say how fast large deletions are written out, and leaders are spread.
	Materialiser compactor.MaterialiserConfig
	Leaders      planner.Config
}

// Simulation stands in for what a server measures or waits for by itself. A server that has one reads
// no clock for its metrics.
type Simulation interface {
	// Usage says how busy the node is, for splits by load.
	Usage() stats.Usage
	// ProbeDisk waits until the disk answers a write.
	ProbeDisk(*background.Task)
	// KeepHistory returns a revision that acts as a hold which never ends.
	KeepHistory() int64
	// Mismatch is told of derived state that differs from the versions.
	Mismatch(mvcc.Mismatch)
	// TuneKeyspace changes how the frontend reaches other nodes.
	TuneKeyspace(*keyspace.Config)
}

// wideDeleteKeys is set by the linker (-X), in binaries for tests only: how many keys a
// request may delete before that is a large deletion. 0 stands for the defaults.
var wideDeleteKeys = "0"

// wideDelete returns wideDeleteKeys as a number.
func wideDelete() int {
	n, err := strconv.Atoi(wideDeleteKeys)
	if err != nil {
		panic("node: wideDeleteKeys: " + err.Error())
	}
	return n
}

// Core returns the parts of the node below its listeners.
func (n *Node) Core() *Core { return n.core }

// Frontend returns the parts of the proxy below its listeners.
func (p *Proxy) Frontend() *Frontend { return p.front }

// Kill stops as a crash would: nothing is drained or handed over.
func (n *Node) Kill() (err error) {
	n.closeOnce.Do(func() {
		n.endServing()
		err = n.end(nil, func() error {
			n.server.Stop()
			return n.stopCore(context.Background(), false)
		})
	})
	return err
}
