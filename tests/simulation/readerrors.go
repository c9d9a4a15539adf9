package simulation

import (
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/proxy/watch"
)

var errRead = errors.New("simulation: input/output error")

// readErrorWindow is how long a read may fail, and how long the node goes on afterwards at most.
const readErrorWindow = 500 * time.Millisecond

// readFault fails one read of a table or blob file. The node may report the error and stop. What it
// answers or commits until it is restarted must be right: it must not take the error for a missing row.
type readFault struct {
	// countdown is the number of the read that fails; 0: none does.
	countdown atomic.Int64
	happened  atomic.Bool
}

// isReadError also recognizes an error that has crossed the network as text.
func isReadError(err error) bool { return err != nil && strings.Contains(err.Error(), errRead.Error()) }

// failRead flushes, so that the next reads miss the block cache, and fails one of them.
func (n *simNode) failRead() error {
	w, life := n.w, n.life
	if err := n.core.DB.Flush(); err != nil {
		return err
	}
	n.disk.reads.countdown.Store(1 + w.rng.Int64N(8))
	w.time.after(w.upTo(readErrorWindow), func() {
		if n.life == life {
			w.failedIf(n.endReadFault())
		}
	})
	return nil
}

// endReadFault lets all reads succeed again, and restarts the node if one has failed.
func (n *simNode) endReadFault() error {
	if n.down {
		return nil
	}
	if n.disk.reads.countdown.Store(0); !n.disk.reads.happened.Load() {
		return nil
	}
	n.w.stats.Crashes++
	n.w.stats.Sightings[failedRead]++
	return n.crash()
}

// lostOnlyReplica reports whether a read error has stopped a replica that no other node has. That range's
// watchers are then ended or refused until the node restarts. Before its first cut, a node has no watchers.
func (n *simNode) lostOnlyReplica() bool {
	if n == nil || n.core == nil || !n.disk.reads.happened.Load() || n.core.Router.Directory() == nil {
		return false
	}
	failed, _ := n.core.Damaged()
	for _, id := range failed {
		if d := n.core.Router.Directory().ByID(id); d != nil && len(d.Replicas) == 1 {
			return true
		}
	}
	return false
}

// endedByLostReplica reports whether a watch stream's error is due to lostOnlyReplica. Its client may read the
// error only after the restart, so returnsBefore is onlyReplicaReturns from when the stream was opened.
func (w *world) endedByLostReplica(err error, returnsBefore int) bool {
	if !errors.Is(err, watch.ErrDamaged) {
		return false
	}
	return w.onlyReplicaReturns > returnsBefore || slices.ContainsFunc(w.nodes, (*simNode).lostOnlyReplica)
}

// survive takes the error of a step. After a read error it restarts the node, and the run goes on.
func (w *world) survive(err error) error {
	if !isReadError(err) {
		return err
	}
	for _, n := range w.nodes {
		if err := n.endReadFault(); err != nil {
			return err
		}
	}
	return nil
}

// Open implements vfs.FS.
func (fs diskFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := fs.FS.Open(name, opts...)
	if err != nil || !strings.HasSuffix(name, ".sst") && !strings.HasSuffix(name, ".blob") {
		return f, err
	}
	return fallibleFile{f, &fs.d.reads}, nil
}

type fallibleFile struct {
	vfs.File
	fault *readFault
}

func (f fallibleFile) ReadAt(p []byte, offset int64) (int, error) {
	if f.fault.countdown.Load() > 0 && f.fault.countdown.Add(-1) == 0 {
		f.fault.happened.Store(true)
		return 0, errRead
	}
	return f.File.ReadAt(p, offset)
}
