package node

import (
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/backup/datadir"
	"github.com/hawser-kv/hawser/backup/export"
	"github.com/hawser-kv/hawser/internal/deposit"
	"github.com/hawser-kv/hawser/internal/deposit/depositrpc"
	"github.com/hawser-kv/hawser/placement"
	"github.com/hawser-kv/hawser/placement/catchup"
	"github.com/hawser-kv/hawser/placement/client"
	"github.com/hawser-kv/hawser/placement/expiry"
	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/range/compactor"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/host"
	"github.com/hawser-kv/hawser/range/keys"
	"github.com/hawser-kv/hawser/range/materialiser"
	rangeremote "github.com/hawser-kv/hawser/range/remote"
	"github.com/hawser-kv/hawser/range/replica"
	"github.com/hawser-kv/hawser/range/shortage"
	"github.com/hawser-kv/hawser/space"
)

// wire makes the parts of the node over its engine, lowest first, and tells each of the
// others.
func (c *Core) wire() error {
	ids, err := replica.List(c.DB)
	if err != nil {
		return c.explain("list of the replicas", err)
	}
	c.scratch = memberScratch(c)
	c.wireStatistics()
	c.catchUp = catchup.New(c.NodeID, c.cfg.ElectionTicks, c.founding.Joined != nil, readiness{c})
	// The meta group is read first, as the node cannot be without it: if it is damaged,
	// the node has written nothing yet.
	if err := c.wirePlacement(); err != nil {
		return err
	}
	wireSpace(c)
	c.Ranges = host.New(c.hostConfig())
	c.local = localData{
		failed: c.engine.Fault.Failed(), err: c.Err, load: c.answerLoad, lowSpace: c.LowSpace,
		hasher: &c.Integrity.Hasher, pin: export.ForScan(c.engine, c.Ranges.PinVersions),
	}
	c.metaMember.UseCarrier(c.Ranges.Snapshots.Carrier())
	if err := c.Ranges.Snapshots.Recover(ids); err != nil {
		return c.explain("replicas of this node", err)
	}
	c.Deposits = &depositrpc.Server{ClusterID: c.ClusterID, Post: func(rangeID uint64, r *deposit.Request) { c.Store.Post(rangeID, r) }}
	c.Remote = rangeremote.NewServer(rangeremote.Config{
		ClusterID: c.ClusterID, Ranges: c.Ranges, Transfer: c.Ranges.Leaders.Transfer, Deposits: c.Deposits, Clock: c.cfg.Clock, Pacer: c.cfg.pacer,
	})
	if err := c.Ranges.EnsureBoundaries(ids); err != nil {
		return c.explain("boundaries of the counts", err)
	}
	if err := c.wireKeyspace(ids); err != nil {
		return err
	}
	own, forwarded := c.Router.Pending, c.Remote.Pending
	c.cfg.pacer.Count(func() int64 { return own() + forwarded() })
	c.Follow.Cut(&placementpb.Cut{Follow: c.Placement.FollowState()}) // for what is served without a quorum
	c.Follow.Cut(&placementpb.Cut{Follow: c.record.Stored().GetFollow()})
	c.Standby.set(c.Follow.State())
	c.Remote.AcceptDelegation(c.Router.Delegated())
	wireLeaders(c)
	wireOutages(c)
	c.events = openEventLog(c)
	c.wireCompaction()
	if err := wireBackups(c); err != nil {
		return err
	}
	wireIntegrity(c)
	if err := c.wireStore(); err != nil {
		return err
	}
	c.wireRouter(ids)
	wireEraser(c)
	c.saver = newSaver(c)
	return nil
}

// wirePlacement opens the placement service with its meta group, and this node's
// end of the conversation with the sequencer.
func (c *Core) wirePlacement() (err error) {
	sc := c.cfg.Sequencer
	sc.UnixMillis = func() int64 { return c.clock.Now().UnixMilli() }
	sc.KeepFirstRevision = true
	sc.NewSecret = membership.SecretsFrom(c.cfg.Random)
	sc.Replicas = c.founding.ReplicaTarget(c.cfg.Replicas)
	sc.AskedReplicas = c.cfg.Replicas
	if c.founding.Joined == nil {
		sc.Bootstrap = c.founding.FirstRanges(c.ClusterID, c.cfg.Boundaries)
	}
	c.Placement, err = placement.Open(c.DB, placement.Config{
		Sequencer: sc, ElectionTicks: c.cfg.ElectionTicks, TaskDelay: c.cfg.PlanningDelay, Clock: c.clock, Logger: c.log,
		Wake:        func() { c.Store.Load(keys.MetaGroupID) },
		ExpectEntry: func(bytes int) { c.Store.ExpectEntry(bytes) },
		NodeID:      c.NodeID, Follows: func() uint64 { return c.Client.Follows() },
	})
	if err != nil {
		return c.explain(datadir.MetaPart, err)
	}
	if id := c.Placement.ClusterID(); id != 0 && id != c.ClusterID {
		return fmt.Errorf("the meta group is of cluster %x, the directory of %x: %w", id, c.ClusterID, engine.ErrOtherCluster)
	}
	if c.record, err = membership.OpenRecord(c.DB); err != nil {
		return c.explain("cluster record", err)
	}
	recorded := func() *placementpb.NodeList { return c.record.Newest(c.Placement.Members()) }
	c.Members.Set(recorded())
	if c.cfg.Claim != nil {
		if err := c.cfg.Claim(c.NodeID, c.Members.List()); err != nil {
			return err
		}
	}
	unmigrated := c.Placement.ClusterID() != 0 && c.Placement.Version() < placementpb.MinVersion
	c.Admission = membership.NewAdmission(membership.AdmissionConfig{
		ClusterID: c.ClusterID, Founding: c.founding, Members: c.Members.View, Recorded: func() meta.Nodes { return recorded().Nodes },
		MetaVoters: func() []uint64 { return c.Frontend.Meta.VoterNodes() }, ElectionTimeout: c.cfg.electionTimeout(), Logger: c.log,
		HasQuorum: func() bool { return hearsSequencer(c.Frontend) }, StoredVersion: c.engine.ClusterVersion(),
		Unmigrated: func() bool { return unmigrated && !c.Frontend.Version.Known() },
	})
	c.followMeta()
	c.Frontend.Meta.transfer = c.Placement.Transfer
	if c.metaMember, err = c.openMeta(); err != nil {
		return c.explain(datadir.MetaPart, err)
	}
	first, err := c.nextSession()
	if err != nil {
		return c.explain("session row", err)
	}
	link := client.Link(c.Placement)
	if c.peers != nil {
		link = c.peers.Sequencer(c.Placement)
	}
	return c.openSession(client.Config{
		FirstSession: first, Link: link, Incarnation: c.incarnation, Refused: c.Members.Refused, Removed: c.Members.Removed,
		SessionReused: func() { endOlderCopy(c, first) },
		Outdated: func() {
			c.Members.Exclude(fmt.Errorf("the cluster version is above %d, the highest that this release supports: "+
				"upgrade this node, and keep its data directory", placementpb.MaxVersion))
		},
		MetaReplica: c.founding.MetaReplica(c.NodeID), MetaTerm: c.Meta.Term,
		Range:      func(id uint64, m *placementpb.FromSequencer) { c.Ranges.FromSequencer(id, m) },
		NewSession: func(_, _ uint64) { c.Ranges.SessionBegan() },
		Cut:        c.takeCut, SplitOrdered: c.Statistics.SplitOrdered,
		Heartbeat: func(epoch uint64, h *placementpb.Heartbeat) {
			c.record.Heartbeat(epoch, h)
			c.Keyspace.Ranges.RollCall(c.Meta.Leader(), h.Absent)
		},
		// Called for what S says to this node, which it does when the router is there.
		LeasesExpired: func(leases []int64) { c.expirer.Expired(leases) },
	})
}

func (c *Core) hostConfig() host.Config {
	hc := host.Config{
		NodeID: c.NodeID, DB: c.DB, MVCC: c.MVCC, Link: c.Client, Events: c, Failed: c.Integrity.Reroute,
		Limits: c.cfg.Limits, KeepEntries: c.cfg.KeepEntries, MaxLogBytes: c.cfg.MaxLogBytes, ElectionTicks: c.cfg.ElectionTicks, Seed: c.cfg.Seed, Logger: c.log,
	}
	hc.Meta, hc.Pressure, hc.LogCacheBytes = c.metaMember, c.WritePressure, c.cfg.LogCacheBytes
	hc.Limits.TickMillis = int(c.cfg.Store.TickInterval.Milliseconds())
	hc.Limits.HoldTicks = ticksOf(c.cfg.Router.RequestTimeout/5*4, c.cfg.Store.TickInterval)
	hc.Prefetchers = c.cfg.machine.Prefetchers()
	if c.cfg.MaxLogBytes == 0 {
		hc.NodeLogLimit = func(used uint64) uint64 {
			return c.Store.Disk().NodeLogLimit(used, uint64(c.cfg.machine.RaftLogBytes()))
		}
		hc.LogLimit = func(id uint64) uint64 {
			return space.LogLimit(c.Statistics.Bytes(id))
		}
	}
	if c.measures != nil {
		hc.Measures, hc.ReadKey = c.measures, c.measures.readKey
	}
	if c.peers != nil {
		for _, m := range c.Members.Known() {
			if m.NodeId != c.NodeID {
				hc.Others = append(hc.Others, m.NodeId)
			}
		}
		hc.Elsewhere = func(id uint64) bool { return c.Cluster != nil && c.Cluster.hasOthers(id) }
		hc.Home = c.Meta.Leader
		hc.Silent = func(node uint64) bool { return c.Cluster.Ranges.Silent(node) }
		hc.SpaceElsewhere = func(id uint64) bool { return c.Leaders != nil && c.Leaders.HasTaker(id) }
		hc.Snapshots = &host.SnapshotConfig{
			Engine: c.engine, Send: c.peers.SendSnapshot, Background: c.peers.Background,
			CatchingUp: func() bool { return c.catchUp.State().Behind },
			Installing: c.installing,
			Patching:   func(span rangepb.Span) func() { return c.Integrity.Compactions.Patching(span) },
			Installed:  func() { c.Compactor.Kick() },
		}
	}
	return hc
}

// wireKeyspace makes the proxy, and tells it of the replicas of this node.
func (c *Core) wireKeyspace(ids []uint64) error {
	cluster, err := newCluster(c)
	if err != nil {
		return err
	}
	c.Cluster = cluster
	served := 0
	for _, id := range ids {
		if resolved, ok := c.Ranges.Readers.Resolved(id); ok {
			c.Watch.Loaded(c.Ranges.Readers.Descriptor(id).Span(), resolved)
			served++
			continue
		}
		// Requests to this range are answered with the error. Other ranges go on.
		_, err := replica.Load(c.DB, id)
		if shortage.Is(err) {
			return c.explain("list of the replicas", err)
		}
		c.log.Error("failed to load replica", zap.Uint64("range", id), zap.Error(err))
	}
	c.log.Info("loaded local replicas", zap.Int("served", served), zap.Int("not-served", len(ids)-served))
	return nil
}

// wireCompaction makes what works on the data in the background.
func (c *Core) wireCompaction() {
	cc := c.cfg.Compactor
	cc.Store, cc.Logger = compacting{c}, c.log
	cc.CompleteByKey, cc.Floors = c.Integrity.Compactions.CompleteByKey, compacting{c}.removable
	cc.Yield = c.Keyspace.Admission.Yield
	if cc.SpareCPU == nil { // Only a server measures its CPU.
		cc.SpareCPU = func() bool { return false }
	}
	cc.Hurry, cc.SkipDelay, cc.Hold = c.reclaimer.Urgent, compacting{c}.nearQuota, c.Integrity.Compactions.Hold
	cc.Stepped, cc.Finished = func(time.Duration) {}, func(time.Duration) {}
	if c.measures != nil {
		cc.Stepped, cc.Finished = c.measures.stepped, c.measures.compacted
	}
	c.Compactor = compactor.New(cc)
	mc := c.cfg.Materialiser
	mc.Store, mc.Logger = compacting{c}, c.log
	mc.Finished = func() {
		c.Watch.HistoryGrew()
		c.Remote.HistoryGrew()
		c.Compactor.Kick()
	}
	mc.Damaged = c.Integrity.DeletionDamaged
	mc.Awaited = func() bool {
		return c.Compactor.Awaited() || c.floorWaits.Load() > 0 || c.Ranges.HashAwaited() >= c.MVCC.PendingFrom() || c.Watch.AwaitsHistory()
	}
	mc.Deferrable = compacting{c}.deferrable
	c.Materialiser = materialiser.New(mc)
}

func (c *Core) wireStore() error {
	st := c.cfg.Store
	st.Fault, st.Pacer = c.engine.Fault, c.cfg.pacer
	if c.peers != nil {
		st.Transport = c.peers.Transport
	}
	if c.measures != nil {
		st.Timings = c.measures.timings()
		if err := c.cfg.Registry.Register(engineCollector{c}); err != nil {
			return err
		}
	}
	if err := c.Ranges.Open(st); err != nil {
		return err
	}
	c.Store = c.Ranges.Store
	c.cfg.slack.follow(c.Store, c.cfg.Store.TickInterval)
	c.engine.HurryIf(c.reclaimer.Urgent)
	return nil
}

// wireRouter has the router revoke expired leases, and gives it the revisions that the node has stored.
func (c *Core) wireRouter(ids []uint64) {
	c.expirer = expiry.New(expiry.Config{Logger: c.log, ManyKeys: router.ErrManyKeys, Busy: router.ErrTooManyRequests, Revoke: func(leases []int64, exec func(func()), done func(error)) func() {
		return c.Router.Leasing().StartExpired(leases, exec, done)
	}})
	// A revision that is answered before the first cut is not below the forgotten one.
	c.Router.Saw(c.MVCC.Forgotten())
	for _, id := range ids {
		if resolved, ok := c.Ranges.Readers.Resolved(id); ok {
			c.Router.Saw(resolved)
		}
	}
}
