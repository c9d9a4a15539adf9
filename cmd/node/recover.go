package node

import (
	"context"
	"errors"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/backup/recovery"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/engine"
)

// Recovery is a plan over the data directories of stopped nodes, which it keeps locked.
type Recovery struct {
	*recovery.Plan
	stopped []*engine.Stopped
}

// PlanRecovery reads data directories without changing them. The caller closes the result.
func PlanRecovery(ctx context.Context, dirs []string, opts recovery.Options) (_ *Recovery, err error) {
	r := &Recovery{}
	defer func() {
		if err != nil {
			err = errors.Join(err, r.Close())
		}
	}()
	var survivors []recovery.Survivor
	for _, dir := range dirs {
		s, err := engine.OpenStopped(vfs.Default, dir)
		if err != nil {
			return nil, err
		}
		r.stopped, survivors = append(r.stopped, s), append(survivors, survivorOf(s))
	}
	r.Plan, err = recovery.NewPlan(ctx, survivors, opts)
	return r, err
}

func survivorOf(s *engine.Stopped) recovery.Survivor {
	return recovery.Survivor{Dir: s.Dir(), ClusterID: s.Identity.ClusterID, NodeID: s.Identity.NodeID, DB: s.DB, IsDamage: engine.IsDamage}
}

// Close unlocks the directories.
func (r *Recovery) Close() (err error) {
	for _, s := range r.stopped {
		err = errors.Join(err, s.Close())
	}
	return err
}

// Apply creates the data directory of a founder of a new cluster, as Restore does.
func (r *Recovery) Apply(ctx context.Context, cfg RestoreConfig) (Restored, error) {
	state, err := r.State(ctx)
	if err != nil {
		return Restored{}, err
	}
	job := restoreJob{cfg: cfg, state: &state}
	return job.found(ctx, "the surviving data")
}

// marksPerTick bounds the rate at which marks are stored, to a few kilobytes a tick.
const marksPerTick = 100

// storeMarks keeps the newest cut on disk for a recovery. A lone node needs none.
func (n *Node) storeMarks() {
	c := n.core
	timer := time.NewTimer(n.cfg.HeartbeatInterval)
	defer timer.Stop()
	for stopping := false; !stopping && c.Err() == nil; {
		select {
		case <-n.stopping:
			stopping = true
		case <-timer.C:
		}
		ranges := 0
		if c.Version.Current() >= placementpb.Version2 && len(c.Members.Known()) > 1 && c.Err() == nil {
			// A fault ends the node. After any other error, the older row stays true.
			_ = c.engine.Fault.Write(func() (err error) {
				ranges, err = c.marks.Store(c.DB)
				return err
			})
		}
		timer.Reset(n.cfg.HeartbeatInterval * time.Duration(1+ranges/marksPerTick))
	}
}
