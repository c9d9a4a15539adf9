package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/backup/datadir"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/peernet"
)

// This file wires --join and --accept-joins.

// joinNode describes this node to those that found or join a cluster with it.
func (n *process) joinNode(id uint64) membership.JoinNode {
	c := &n.cfg
	return membership.JoinNode{
		Self:  &placementpb.FoundingMember{NodeId: id, Name: validText(c.Name), PeerUrls: config.SortedURLStrings(c.InitialAdvertisePeerURLs)},
		Seeds: config.SortedURLStrings(c.Join), Token: c.InitialClusterToken,
		Network: joinNetwork{&peernet.Caller{Config: n.peerNetwork()}}, NewID: newID, ElectionTimeout: c.ElectionTimeout,
	}
}

// Door returns this member's side of --join.
func (c *Core) Door(self membership.JoinNode, accept bool) *membership.Door {
	return &membership.Door{JoinNode: self, Accept: accept, Logger: c.log, Cluster: membership.JoinCluster{
		ID: c.ClusterID, Founding: c.founding.Founding, Members: c.Members.View, Version: c.Version,
		Change: func(r *placementpb.MemberRequest, done func(*placementpb.MemberResult, error)) func() {
			if err := c.Members.Prepare(r, c.cfg.MemberPolicy, c.peers.CanListen); err != nil {
				done(nil, err)
				return nil
			}
			return c.Client.Member(r, done)
		},
	}}
}

// awaitTicket finds a place in a cluster for a node with --join. It returns nil for any other node,
// and for one that has data, perhaps because it has just restored a backup.
func (n *Node) awaitTicket(ctx context.Context) (*membership.JoinTicket, error) {
	c := &n.cfg
	if len(c.Join) == 0 || engine.HasData(c.FS, c.DataDir) {
		return nil, nil
	}
	if err := engine.DiscardIncomplete(c.FS, c.DataDir); err != nil {
		return nil, err
	}
	var candidate atomic.Pointer[membership.Candidate]
	l, err := openLobby(*c, func() string {
		if c := candidate.Load(); c != nil {
			return c.Reason()
		}
		return "starting"
	})
	if err != nil {
		return nil, err
	}
	defer l.close()
	if err := l.listenForPeers(); err != nil {
		return nil, err
	}
	promises, err := engine.LockPromise(c.FS, c.DataDir)
	if err != nil {
		return nil, err
	}
	defer func() { _ = promises.Close() }() // the lock holds no data
	cfg := membership.CandidateConfig{
		JoinNode: l.joinNode(newID()), JoinOnly: c.InitialClusterState == config.ClusterExisting, WasMember: engine.HasRetired(c.FS, c.DataDir),
		Replicas: cmp.Or(c.Replicas, placementpb.AutoReplicas), Now: time.Now, Logger: n.log,
	}
	if err := keepPromiseIn(promises, &cfg); err != nil {
		return nil, err
	}
	if c.Backups.RestoreFrom != "" {
		describeFounder(c, cfg.Self)
		cfg.ChooseSeed = func(ctx context.Context) ([]byte, error) {
			seed, err := seedOf(n.process).Choose(ctx)
			return seed, ofRestoreFrom(err)
		}
	}
	candidate.Store(membership.NewCandidate(cfg))
	defer l.serveCandidate(candidate.Load())()
	var ticket membership.JoinTicket
	if err := runTask(ctx, func(t *background.Task) (err error) {
		ticket, err = candidate.Load().Run(t)
		return err
	}); err != nil {
		return nil, err
	}
	member := zap.Stringer("member-id", placementpb.NodeID(ticket.NodeID))
	agreement := ticket.Founding.Agreement
	if agreement == nil {
		n.log.Info("joining an existing cluster", zap.Stringer("cluster-id", placementpb.NodeID(ticket.ClusterID)), member)
		return &ticket, nil
	}
	n.log.Info("bootstrapping a new cluster with the nodes of --join", member, zap.Bool("from-backup", len(agreement.Seed) > 0))
	if len(agreement.Seed) > 0 {
		if err := promises.Close(); err != nil {
			return nil, err
		}
		target := seedTarget(n.process, datadir.Founder{NodeID: ticket.NodeID, Cluster: ticket.Founding, AutoReplicas: c.Replicas == config.ReplicasAuto})
		return nil, ofRestoreFrom(seedOf(n.process).Restore(ctx, agreement.Seed, target, datadir.AnyCluster))
	}
	return &ticket, nil
}

// keepPromiseIn gives a candidate the promise in a file, and has it store new ones there.
func keepPromiseIn(file *engine.PromiseFile, cfg *membership.CandidateConfig) error {
	row, err := file.Read()
	if err == nil && row != nil {
		cfg.Promise, err = membership.DecodePromise(row)
	}
	if err != nil {
		return fmt.Errorf("%s: %w; delete the file to start as a node that has lost its disk", file.Name(), err)
	}
	cfg.StorePromise = func(p *placementpb.JoinPromise) error {
		row, err := membership.EncodePromise(p)
		if err != nil {
			return err
		}
		return file.Write(row)
	}
	return nil
}

// claimData runs when the data directory is open, before the node takes part in anything. It
// refuses another member's data. From here on the node may vote, so its promise must not let it
// take its seat again without that data.
func (n *Node) claimData(nodeID uint64, members *placementpb.NodeList) error {
	c := &n.cfg
	if joins := len(c.Join) > 0; joins || c.InitialCluster != "" {
		if err := membership.CheckOwner(members, n.joinNode(nodeID).Self, joins); err != nil {
			return fmt.Errorf("%s: %w", c.DataDir, err)
		}
	}
	return engine.RemovePromise(c.FS, c.DataDir)
}

// UseTicket configures a node with --join. ticket is nil if the node has data.
func (c *CoreConfig) UseTicket(ticket *membership.JoinTicket) {
	c.Engine.MustExist, c.Founding = ticket == nil, nil
	if ticket != nil {
		c.Engine.NewIDs = func() (uint64, uint64) { return ticket.ClusterID, ticket.NodeID }
		c.Founding = ticket.Founding
	}
}

// MustRejoin reports whether the error of a start says that the cluster will never accept the data
// directory again.
func MustRejoin(err error) bool {
	return errors.As(err, new(membership.RemovedError)) || errors.As(err, new(membership.BootstrappedError))
}

// errOnlyCopy ends a node with --join whose cluster was bootstrapped again under the same ids.
var errOnlyCopy = errors.New("the cluster was bootstrapped again without this node: it knows this member with another data directory. " +
	"This node's data is unchanged: keep it if it may be the only copy. To join the new cluster without it, start with an empty --data-dir")

// protectData keeps Start from moving data aside that has served a cluster and was not removed from it.
func (n *Node) protectData(err error, served bool) error {
	if len(n.cfg.Join) > 0 && errors.As(err, new(membership.BootstrappedError)) && served {
		return errOnlyCopy
	}
	return err
}

// Start opens the data directory, starts the node and returns when it serves
// clients. It answers probes and metrics earlier, while it waits for a quorum.
func Start(ctx context.Context, cfg Config) (*Node, error) {
	for {
		p, err := newProcess(cfg)
		if err != nil {
			return nil, err
		}
		n, err := start(ctx, p)
		if len(cfg.Join) == 0 || !MustRejoin(err) || ctx.Err() != nil {
			return n, err
		}
		p.closeListeners()
		kept, moveErr := engine.Retire(p.cfg.FS, p.cfg.DataDir)
		if moveErr != nil {
			return nil, errors.Join(err, moveErr)
		}
		p.log.Warn("the cluster no longer accepts this node's data; joining as a new member", zap.String("old-data", kept))
	}
}
