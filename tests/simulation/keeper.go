package simulation

import (
	"errors"
	"fmt"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	keeperPrefix = "keeper "
	// keeperBoundMillis is backup-hold in a world without backups.
	keeperBoundMillis = 2500
)

// keeper takes holds beside tenants that compact, reads all keys at their revisions as a copier would,
// and never renews one (R17).
type keeper struct {
	w *world
	// owner is that of the current hold, and taken counts the holds.
	owner string
	taken int
	// held is the hold's revision, or 0 until a server shows it. needed is the oldest revision whose
	// history was then sure to be whole.
	held, needed int64
	patience     time.Duration
}

// newKeeper returns nil in a follower's world, where a load or a bump compacts whatever is held.
func newKeeper(w *world) *keeper {
	if w.opt.Follow {
		return nil
	}
	k := &keeper{w: w}
	w.repeat(300*time.Millisecond, k.act)
	return k
}

func (k *keeper) act() {
	w := k.w
	n := w.pickServer()
	if n == nil || !n.up() || w.outage != nil {
		return
	}
	f := n.front()
	switch held := f.Holds.Of(k.owner); {
	case !w.opt.Backups && f.Members.List().GetHeader().GetSettings().BackupPolicy().Hold == placementpb.DefaultBackupHold:
		settings := &placementpb.Settings{BackupHoldMs: new(uint64(keeperBoundMillis))}
		request := &placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_SET, Settings: settings, Permit: placementpb.Unchecked}
		f.Client.Placement(request, func(*placementpb.PlacementResult, error) {})
	case f.Members.List().GetHeader().GetSettings().BackupPolicy().Hold == placementpb.DefaultBackupHold:
	case held == 0 && w.time.now >= k.patience:
		k.taken++
		k.owner, k.held, k.patience = fmt.Sprint(keeperPrefix, k.taken), 0, w.time.now+time.Second
		f.Holds.Keep(k.owner, f.Router.LocalRevision())
	case held != 0 && k.held == 0:
		_, compacted := f.Frontier.Revision()
		k.held, k.needed = held, max(held, compacted, f.Floors.Floor(f.Auth.View().Tenants(), nil, nil))
	case held != 0:
		k.read(n)
	}
}

// read may find its revision compacted only if the hold has ended or given way.
func (k *keeper) read(n *simNode) {
	w, life, owner, held, needed := k.w, n.life, k.owner, k.held, k.needed
	request := &mvcc.Request{Range: &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, CountOnly: true, Revision: needed}, Permit: placementpb.Unchecked}
	leave := n.front().Router.Start(request, func(f func()) { f() }, func(_ *mvcc.Result, err error) {
		if n.life != life || !w.playing {
			return
		}
		f := n.front()
		if w.sightings.count(heldHistory, err == nil && f.Floors.Floor(f.Auth.View().Tenants(), nil, nil) > needed); !errors.Is(err, mvcc.ErrCompacted) {
			return
		}
		w.time.after(0, func() {
			if n.life != life || !n.up() {
				return
			}
			// The answer follows the cuts of all that has led to the removal.
			answered := n.asks()
			f.Client.Query(placementpb.Unchecked, nil, func(a *placementpb.QueryAnswer, err error) {
				if answered(); err == nil && !a.Refused && n.life == life && f.Holds.Of(owner) == held {
					w.failed(fmt.Errorf("revision %d is compacted, although %s holds the history from %d on (R17)", needed, owner, held))
				}
			})
		})
	})
	n.after(operatorPatience, leave)
}

// finish waits until the holds have ended.
func (k *keeper) finish() error {
	if k == nil {
		return nil
	}
	var left *placementpb.Hold
	err := k.w.quiesce(func() bool {
		n := k.w.sequencer()
		if n == nil {
			return false
		}
		for _, left = range n.core.Holds.List() {
			if strings.HasPrefix(left.Owner, keeperPrefix) {
				return false
			}
		}
		return true
	})
	if err != nil {
		return fmt.Errorf("the hold %v does not end (R17): %w", left, err)
	}
	return nil
}
