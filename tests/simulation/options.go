package simulation

import (
	"io"
	"time"
)

// Options say what a world does.
type Options struct {
	// Variant changes the random steps, and nothing else that follows from Seed.
	Seed, Variant uint64
	// Steps is the length of the random phase. It lasts up to maxStretch times as long while fewer
	// than Answers requests have succeeded.
	Steps, Answers int
	// Keys is how many keys the clients use; 0: keyCount. Ballast is the number of further keys.
	Keys, Ballast int
	// Fills adds ordered writes, with reads of the keys just written.
	Fills bool
	// thresholds replace the fixed ones of nodeconfig.go and the defaults. May be nil.
	thresholds *thresholds
	// Registers has all nodes register at each start, as servers do. Scripts do that themselves.
	Registers bool
	// Nodes of the world; 0: one.
	Nodes int
	// Replicas is how many nodes hold each range; 0: all. The others serve from those.
	Replicas int
	// MemberChanges is how many times an operator adds or removes a member at most. Nodes are then
	// the founders, and Replicas is --replicas.
	MemberChanges int
	// Pods replaces Nodes: so many machines find each other with --join. It needs Replicas.
	// With Twin, two processes have the first one's address.
	Pods int
	Twin bool
	// LateFounder keeps the last founder down from before its registration until the outage, and adds a member meanwhile.
	LateFounder bool
	// KeepRemoved has the operator leave a removed member running, until it stops by itself.
	KeepRemoved bool
	// PartialCuts keeps watchers away from some members, whose cuts then leave ranges out.
	PartialCuts bool
	// Proxies is the number of standalone proxies of a cluster. Clients use them half the time.
	Proxies int
	// Moves is how many moves, drains, repairs and the like are asked for at most. It needs Replicas.
	Moves int
	// Zones are those of the nodes, which take them in turns. One may be empty.
	Zones []string
	// Rules has the mover change rules and labels, and TightDisks has it fill disks. Both need Moves.
	Rules, TightDisks bool
	// Scatter first moves replicas to random nodes. It needs Moves.
	Scatter bool
	// Rehearse plans recoveries from the running nodes throughout.
	Rehearse bool
	// Aim lets faults and operations follow what the servers do.
	Aim bool
	// WarmUp begins the random phase only once the cluster serves.
	WarmUp bool
	// FaultPace, if not 0, is how many answers earn one more fault. It also makes most faults short.
	FaultPace int
	// SyncPause, if not 0, is how long each disk syncs and then ends no sync, in turns, during the random phase.
	SyncPause time.Duration
	// mix is what the clients do. Zero means evenMix.
	mix requestMix
	// Balance has the balancer plan every second. Without, it plans once a day.
	Balance bool
	// QuotaBytes is the quota of each node; 0: none.
	QuotaBytes int64
	// PrefixKeys is the quota of the clients' prefix, in keys; 0: none.
	PrefixKeys int64
	// Tenants lie over the clients' keys, and compact by themselves. They need Auth.
	Tenants bool
	// TenantMoves imports a further tenant, from a running source with LiveMove, and fences it. It needs Tenants.
	TenantMoves, LiveMove bool
	// TenantSource makes the source of Follow a tenant of another cluster.
	TenantSource bool
	// SharedStream adds a client with several watchers on one stream.
	SharedStream bool
	// NoTransfers keeps the world from moving leaders and the sequencer at random.
	NoTransfers bool
	// script drives the world before its Steps. It may be nil.
	script func(*world) error
	// Diverge runs the periodic check, and has the mover change data on single nodes. It needs Moves.
	Diverge bool
	// ScrubInterval and ScrubPartBytes are those of node.CoreConfig.
	ScrubInterval  time.Duration
	ScrubPartBytes int
	// DamageDerived makes derived state wrong on single nodes. It needs ScrubInterval.
	DamageDerived bool
	// Disasters is about how often a new cluster is recovered from some disks.
	Disasters int
	// Backups turns scheduled backups on, and restores each of them.
	Backups bool
	// Follow has the cluster follow a simulated source. It needs a script that promotes it.
	Follow bool
	// Clients with one request in flight each.
	Clients int
	// Crowd is the number of further clients, which send their requests all at once.
	Crowd int
	// Memory scales the limits of queues, held bytes and the log cache. At 1 they are a few requests. 0: the defaults.
	Memory int
	// SnapshotRate is the speed of urgent snapshots in bytes per second; 0: they take no time of their own.
	SnapshotRate int
	// LargeValues makes some values large enough for blob files and head rows.
	LargeValues bool
	// Pressure lets LSM compactions fall behind, so that writers are throttled.
	Pressure bool
	// Idle has the nodes release their caches every few seconds.
	Idle bool
	// HotRange begins the random phase only after a split by load. It needs Sizes.
	HotRange bool
	// Splits is how many are asked for at most.
	Splits int
	// Merges has the clients of a cluster ask for merges.
	Merges bool
	// Sizes has the planner split and merge ranges by their size. It needs Moves.
	Sizes bool
	// SlowPlanning makes every task of the sequencer last up to several ticks.
	SlowPlanning bool
	// Patience is after how many steps a client may give a request up.
	Patience int
	// Shards is the number of workers for the ranges; the meta group has one more.
	Shards int
	// Network says how messages between nodes fare.
	Network NetworkOptions
	// SlowLinks, if not 0, is the latency of the watchers' reads of history, and of the links over which one must
	// catch up in the end. It needs thresholds.
	SlowLinks time.Duration
	// Drift is by how many thousandths the nodes' clocks may be fast or slow.
	Drift int
	// ClockSteps, if not 0, makes the wall clocks wrong, and is the time between two jumps of each.
	ClockSteps time.Duration
	// Compactions lets the engines flush and compact.
	Compactions bool
	// Faults lets nodes crash, disks fail and fill up.
	Faults bool
	// FaultWeights has the kinds of faults and their shares. nil: those of allFaults.
	FaultWeights map[Feature]int
	// Outage has a minority of a cluster stay away after the Steps, for some seconds and OutageLasts.
	Outage      bool
	OutageLasts time.Duration
	// attrition has members fail for good after that. It needs Moves.
	attrition attritionOptions
	// Rare is how rare faults are in a cluster: one of so many steps that could be one is. 0:
	// all are.
	Rare int
	// KeepEntries and MaxLogBytes are what Raft groups keep of their logs for others; 0:
	// the defaults.
	KeepEntries, MaxLogBytes uint64
	// IdleTicks is after how many ticks without writes a range goes to sleep; 0: 40.
	IdleTicks int
	// Rests lets all clients rest now and then, so that ranges go to sleep.
	Rests bool
	// Boundaries are the keys at which the cluster begins with further ranges.
	Boundaries [][]byte
	// Leases has the clients use leases.
	Leases bool
	// Auth has some clients be users whose permissions change.
	Auth bool
	// AutoCompaction is the window of periodic auto-compaction; 0: none.
	AutoCompaction time.Duration
	// StoredVersion is the cluster version in whose format data directories are made; 0: the newest.
	// Otherwise the cluster is upgraded during the run.
	StoredVersion uint32
	// BoundStep is the least by which the sequencer raises its bound; 0: 32, so that short runs have raises.
	BoundStep int64
	// HeavyRate is that of sequencer.Config.
	HeavyRate int64
	// QueryWindow is that of router.Config.
	QueryWindow time.Duration
	// Plant is a bug to be found by the checkers.
	Plant Plant
	// Log receives the logs of all servers. It may be nil.
	Log io.Writer
}
