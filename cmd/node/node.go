// Package node wires a member or a standalone proxy, and holds the logic that joins several components (../DESIGN.md):
//
//   - The stages that open a Core and a Frontend, the background tasks, and the order of start and stop.
//   - What precedes them: the data directory, imports and restores, discovery and joining.
//   - The listeners, the connections to peers and proxies, and whom they admit. Package tlsport has their TLS.
//   - The gates of each kind of call, and the add-ons of package proxy: following, tenants and their moves.
//   - The adapters through which the admin services, backups, alarms, scrubs and compactions reach other components.
//   - The limits that follow from the machine, readiness, the event log, metrics and diagnostics.
//
// It decides nothing about data, and takes on no logic that one component could own. An embedded node changes nothing
// that its process shares.
package node

import (
	"context"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/datadir"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/range/compactor"
)

// Config says how a node runs. The zero value of FS is the disk.
type Config struct {
	config.Config
	Logger *zap.Logger
	// FS is where the data is.
	FS vfs.FS
	// Heap is CoreConfig.Heap.
	Heap compactor.Heap
	// OpenBackups opens the locations of backups.
	OpenBackups archive.Opener
	// Memory lets a node that has its process to itself enforce the memory limit. May be nil.
	Memory compactor.Process
	// Embedded is set for a node in another program's process. It never runs the garbage collector,
	// and an empty list of URLs to listen on means no listener instead of the default one.
	// If its first start fails before it can have voted or joined, it removes its new data.
	Embedded bool
	TestHooks
}

// Node is a running node.
type Node struct {
	*process
	core *Core
	// peering is the way to the other nodes.
	peering *peering
	// force is --force-new-cluster.
	force *datadir.Force
}

// start is one attempt of Start.
func start(ctx context.Context, p *process) (_ *Node, err error) {
	n := &Node{process: p}
	n.divideMemory(true)
	cfg := n.cfg
	if err := cfg.checkBackupFlags(); err != nil {
		return nil, err
	}
	n.force = forceOf(n)
	if err := n.force.Run(ctx); err != nil {
		return nil, err
	}
	if err := importOf(&cfg).Run(ctx); err != nil {
		return nil, err
	}
	ticket, err := n.awaitTicket(ctx)
	if err != nil {
		return nil, err
	}
	cluster, err := n.initialCluster(ctx)
	if err != nil {
		return nil, err
	}
	if err := n.ruleOutMembers(ctx, cluster); err != nil {
		return nil, err
	}
	if err := restoreFounder(ctx, n.process, cluster); err != nil {
		return nil, ofRestoreFrom(err)
	}
	// The listeners first: a port in use is found before the data is touched.
	if err := n.listen(); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			n.closeListeners()
		}
	}()
	cc := n.coreConfig(cluster)
	if len(cfg.Join) > 0 {
		cc.UseTicket(ticket)
	}
	if err := n.configureJoin(ctx, cluster, &cc); err != nil {
		return nil, err
	}
	started := false
	if cfg.Embedded && len(cfg.Join) == 0 { // A ticket is a seat in a cluster.
		cc.Engine.Discard = func() bool { return !started && !n.mayHaveTakenPart() }
	}
	if cfg.Tune != nil {
		cfg.Tune(&cc)
	}
	if n.core, err = OpenCore(cc); err != nil {
		return nil, err
	}
	_ = n.core.Store.PollSpace() // A snapshot may come before the first tick, which reports a failure.
	n.exportData()
	served := n.core.Admission.OnRecord()
	n.force.Disarm()
	n.use(n.core.Frontend)
	if err := n.run(ctx, n.begin); err != nil {
		// A node that is asked to end while it starts hands its revisions over, too, and
		// leaves no gap.
		end, cancel := context.WithTimeout(context.WithoutCancel(ctx), giveUpTimeout)
		defer cancel()
		return nil, n.protectData(n.end(err, func() error {
			if n.server != nil {
				n.server.Stop()
			}
			return n.stopCore(end, ctx.Err() != nil)
		}), served)
	}
	started = true
	return n, nil
}

// mayHaveTakenPart reports whether other nodes may rely on the data of a node that has stopped.
// Before its admission is ready, it receives no Raft message and does not register.
func (n *Node) mayHaveTakenPart() bool {
	if n.core == nil || !background.Closed(n.core.Admission.WhenReady()) {
		return false
	}
	n.peering.listening.Lock()
	defer n.peering.listening.Unlock()
	return n.peering.listening.done // It connects to others only once it listens.
}

// begin starts everything, and returns when the node has joined its cluster.
func (n *Node) begin(ctx context.Context) error {
	c := n.core
	c.Store.Start(context.WithoutCancel(ctx))
	c.StartTasks(n.tasks, n.fail)
	n.running.Go(n.watchStore)
	n.tasks.Go(n.peering.watchForSuccessor)
	// Probes are answered before anything that waits for other nodes.
	if err := n.serveData(); err != nil {
		return err
	}
	if err := n.peering.begin(ctx); err != nil {
		return err
	}
	c.Begin()
	if err := runTask(ctx, func(t *background.Task) error { return c.Join(t, n.self()) }); err != nil {
		return err
	}
	c.StartMemberTasks(n.tasks)
	return n.setInitialRecipients(ctx)
}

func (n *Node) watchStore() {
	select {
	case <-n.stopping:
	case <-n.core.Store.Failed():
		n.fail(n.core.Err())
	}
}
