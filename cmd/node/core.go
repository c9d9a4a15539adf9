package node

import (
	"errors"
	"sync"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/backup/datadir"
	"github.com/hawser-kv/hawser/internal/capacity/shortage"
	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/placement"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/replica"
)

// Core is everything of a node below its listeners. Its parts are the stages of OpenCore, in their order.
// It starts no goroutine before StartTasks, so a simulation can drive it from one thread.
type Core struct {
	*storage
	// Placement is this node's part of the meta group, and the sequencer while it leads.
	Placement *placement.Service
	peers     Peers
	*session
	*metaMember
	*localRanges
	*diskSpace
	*Frontend
	*upkeep

	cfg      CoreConfig
	log      *zap.Logger
	measures *measures

	closeOnce sync.Once
	closeErr  error
}

// OpenCore opens a data directory, or makes a new one, and wires a node over
// it. The error names what to do where the user can do something; the data is
// untouched then.
func OpenCore(cfg CoreConfig) (_ *Core, err error) {
	c := &Core{cfg: cfg, log: cfg.Logger, measures: newMeasures()}
	c.cfg.Router.EnsureDefaults()
	c.cfg.Store.TickInterval = cfg.Tick
	cfg.Engine.Logger, cfg.Engine.Stalled = c.log, c.measures.stalls.set
	if cfg.Founding.GetJoined() != nil {
		// The node can roll back while the others can. Its first cut raises the directory to the cluster's version.
		cfg.Engine.ClusterVersion = uint32(placementpb.MinVersion)
	}
	e, err := engine.Open(cfg.Engine)
	if err != nil {
		return nil, err
	}
	if err := e.Fault.Write(func() error { return c.open(e) }); err != nil {
		return nil, errors.Join(err, e.Close())
	}
	return c, nil
}

// open runs the stages. Each reads only earlier ones, and returns a finished value. A callback may use a
// later stage, because none runs before Begin.
func (c *Core) open(e *engine.Engine) (err error) {
	if c.storage, err = openStorage(&c.cfg, e); err != nil {
		return err
	}
	// The meta group is read first, as the node cannot be without it: if it is damaged,
	// the node has written nothing yet.
	if c.Placement, err = c.openPlacement(); err != nil {
		return err
	}
	if c.peers, err = c.cfg.Connect(c); err != nil {
		return err
	}
	group, err := c.loadMetaGroup()
	if err != nil {
		return c.explain(datadir.MetaPart, err)
	}
	if c.session, err = c.openMemberSession(); err != nil {
		return err
	}
	c.metaMember = c.newMetaMember(group)
	if c.localRanges, err = c.openRanges(); err != nil {
		return err
	}
	c.diskSpace = c.newDiskSpace()
	c.Frontend = c.openMemberFrontend()
	c.upkeep = c.newUpkeep()
	return c.resume()
}

// resume tells the parts what the node has stored, for what it serves before the first cut. It then connects
// those that must exist before their neighbours.
func (c *Core) resume() error {
	// A revision that is answered before the first cut is not below the forgotten one.
	c.Router.Saw(c.MVCC.Forgotten())
	served := 0
	for _, id := range c.replicaIDs {
		if resolved, ok := c.Ranges.Readers.Resolved(id); ok {
			c.Watch.Loaded(c.Ranges.Readers.Descriptor(id).Span(), resolved)
			c.Router.Saw(resolved)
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
	c.log.Info("loaded local replicas", zap.Int("served", served), zap.Int("not-served", len(c.replicaIDs)-served))
	c.Follow.Cut(&placementpb.Cut{Follow: c.Placement.FollowState()})
	c.Follow.Cut(&placementpb.Cut{Follow: c.self.record.Stored().GetFollow()})
	c.Standby.Set(standbyStateOf(c.Follow.State()))
	loadMarks(c)
	wireIntegrity(c)
	wireEraser(c)
	c.engine.HurryIf(c.reclaimer.Urgent)
	return nil
}

// Begin loads the meta group and subscribes to the sequencer. What those two say starts everything else.
// The caller drives the store.
func (c *Core) Begin() {
	c.Store.Load(durable.MetaGroupID)
	c.Client.Start()
}

// Close closes the engine and the data directory. The store must have stopped. It first writes the last
// events, and the counts, which spares the next start a recount. After a fault (Err) nothing is written.
func (c *Core) Close() error {
	c.closeOnce.Do(func() {
		c.Keyspace.Ranges.Close()
		if c.Err() == nil && !c.Members.WasRemoved() {
			c.events.Save()
			c.closeErr = c.engine.Fault.Write(c.MVCC.Close)
		}
		c.closeErr = errors.Join(c.closeErr, c.engine.Close())
	})
	return c.closeErr
}
