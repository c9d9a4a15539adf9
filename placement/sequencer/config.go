package sequencer

import (
	"cmp"

	"github.com/hawser-kv/hawser/placement/control"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Config are the limits of a Sequencer; zero fields get their defaults.
type Config struct {
	control.Config

	// Bootstrap is proposed when S leads a meta group that has no cluster yet;
	// nil: S then waits for another to do it.
	Bootstrap *placementpb.Bootstrap
	// MinBoundStep and MaxBoundStep limit how many revisions the bound is
	// raised ahead (R2). A crash of S leaves a gap of at most one and a half
	// steps; a step too small makes bursts wait for the meta log. Each raise also
	// costs all members a sync. Defaults 256 and 1<<20.
	MinBoundStep, MaxBoundStep int64
	// KeepFirstRevision delays the first raise of the bound until the first write. A cluster that was
	// never written to then stays at revision 1 through failovers, and can still follow another (R14).
	KeepFirstRevision bool
	// MaxHeld bounds the messages that wait until S serves or until the bound
	// is raised; beyond it questions are refused as NOT_SERVING, and a node that
	// speaks for its ranges must subscribe anew. Default 65536.
	MaxHeld int
	// MaxAborted bounds the aborted owners remembered for one session of a
	// node; beyond it the session is ended, which ends its owners too. Default
	// 65536.
	MaxAborted int
	// HeavyRate is the requests per second from other servers at which the load of a cluster with a compact
	// meta group counts as heavy. With 0, it is heavy from a low rate on, but only while a member's CPU is saturated.
	HeavyRate int64
	// WakeTicks is after how many ticks S wakes the replicas of an active
	// range again that nobody leads, or whose leader answers no poll. Default 10.
	WakeTicks int
	// SplitTicks is for how many ticks a split waits for the range's leader to
	// register before it is refused as BUSY. Default 50.
	SplitTicks int
	// NewSecret returns a new token secret of placementpb.TokenSecretBytes random
	// bytes.
	NewSecret func() []byte
	// FirstVersion returns the cluster version to commit if the cluster has none, or one below minVersion. No
	// member may need to roll back below it. Default minVersion.
	FirstVersion func() placementpb.Version
	// minVersion is the lowest cluster version at which the sequencer serves. Tests change it.
	minVersion placementpb.Version
	// ProposeAtCut keeps proposals back until the Ready after a Cut. Requests can then share entries
	// although the driver calls Ready after each of them.
	ProposeAtCut bool
	// UnixMillis returns the cluster's date, by which revisions are dated. nil: they are not.
	UnixMillis func() int64
	// Leases are the limits of client leases.
	Leases LeaseConfig
}

// EnsureDefaults fills zero fields.
func (c *Config) EnsureDefaults() {
	c.MinBoundStep = cmp.Or(c.MinBoundStep, 256)
	c.MaxBoundStep = max(cmp.Or(c.MaxBoundStep, 1<<20), c.MinBoundStep)
	c.MaxHeld = cmp.Or(c.MaxHeld, 1<<16)
	c.MaxAborted = cmp.Or(c.MaxAborted, 1<<16)
	c.ElectionTicks = cmp.Or(c.ElectionTicks, 10)
	c.WakeTicks = cmp.Or(c.WakeTicks, 10)
	c.SplitTicks = cmp.Or(c.SplitTicks, 50)
	c.Replicas = cmp.Or(c.Replicas, placementpb.AutoReplicas)
	c.PromoteTicks = cmp.Or(c.PromoteTicks, 600)
	c.MinRangeMaxBytes = cmp.Or(c.MinRangeMaxBytes, placementpb.MinRangeMaxBytes)
	c.TickMillis = cmp.Or(c.TickMillis, 100)
	c.minVersion = cmp.Or(c.minVersion, placementpb.MinVersion)
	if c.FirstVersion == nil {
		c.FirstVersion = func() placementpb.Version { return c.minVersion }
	}
	c.Leases.EnsureDefaults()
}
