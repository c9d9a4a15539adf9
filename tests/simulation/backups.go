package simulation

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/backup/schedule"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/importmark"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/support/memstore"
)

const (
	backupURL = "s3://bucket/prefix"
	// bucketSpeed makes the lock of a dead writer expire after a second.
	bucketSpeed = 30
)

// BackupStats counts scheduled backups.
type BackupStats struct {
	// Full and Increments were restored. Held increments read history that was already compacted.
	Full, Increments, Held int
	// Overtaken increments found their history removed. Deleted counts pruned files.
	Overtaken, Deleted int
	// Failed counts attempts, and Handovers the files that another node wrote than the one before.
	Failed, Handovers int
}

// backups turns scheduled backups on, gives the nodes a bucket, and restores what they write.
type backups struct {
	w      *world
	bucket *memstore.Bucket
	// outageEnds is when the bucket answers again.
	outageEnds time.Duration
	restored   []restoredBackup
}

// restoredBackup is the keys of a backup up to one file, which a node wrote.
type restoredBackup struct {
	file     string
	node     int
	revision int64
	kvs      map[string]*mvccpb.KeyValue
	// changes are those in the files, and floor returns the revision from which on a restore offers a key's.
	changes map[keyChange]bool
	floor   func(key []byte) int64
}

type keyChange struct {
	key      string
	revision int64
}

func newBackups(w *world) *backups {
	b := &backups{w: w, bucket: memstore.New(func() time.Time { return startTime.Add(bucketSpeed * w.time.now) })}
	// With the shorter holds, compactions overtake the backups.
	settings := &placementpb.Settings{
		BackupUrl: new(backupURL), BackupIntervalMs: new(uint64(700)), BackupFullIntervalMs: new(uint64(4000)),
		BackupRetentionMs: new(uint64(2000)), BackupHoldMs: new([]uint64{100, 15_000, 0}[w.opt.Seed%3]),
	}
	var set func()
	set = func() {
		n := w.pick()
		if n != nil && n.core.Members.List().GetHeader().GetSettings().GetBackupUrl() != "" {
			return
		}
		if n != nil && n.up() {
			request := &placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_SET, Settings: settings, Permit: placementpb.Unchecked}
			n.core.Client.Placement(request, func(*placementpb.PlacementResult, error) {})
		}
		w.time.after(300*time.Millisecond, set)
	}
	w.time.after(0, set)
	w.time.after(0, b.compact)
	return b
}

// compact keeps compacting nearly all history. The clients' compactions seldom pass a backup.
func (b *backups) compact() {
	w := b.w
	if !w.playing {
		return
	}
	if n, revision := w.pick(), w.clients[0].lastRevision()-1; n != nil && n.up() && revision > 1 {
		answered := n.asks()
		n.core.Router.StartCompact(&placementpb.CompactRequest{Permit: placementpb.Unchecked, Revision: revision}, func(error) { answered() })
	}
	w.time.after(w.upTo(600*time.Millisecond), b.compact)
}

// access returns nil in a world without backups.
func (b *backups) access(n *simNode) schedule.ScheduleAccess {
	if b == nil {
		return schedule.ScheduleAccess{} // No location is set.
	}
	return schedule.ScheduleAccess{
		Random: rand.NewChaCha8([32]byte{byte(n.index), byte(n.life)}),
		Connect: func(t *background.Task, use func(online.Cluster, archive.Opener) error) error {
			// The timeout is on the real clock, so it must not pass.
			cluster := online.Cluster{Conn: &backupConn{n: n, core: n.core, t: t}, Timeout: time.Hour}
			due, wrote := b.w.clients[0].lastRevision(), false
			err := use(cluster, func(ctx context.Context, _ string) (archive.Store, error) {
				return b.bucket.Store(func(op, _ string) error {
					wrote = wrote || op == "commit"
					return b.call(ctx, t, op)
				}), nil
			})
			if err != nil {
				b.w.stats.Backups.Failed++
			}
			b.w.failedIf(b.restoreNewest(n))
			if err == nil && wrote {
				b.w.failedIf(b.checkReaches(due))
			}
			return err
		},
	}
}

// checkReaches requires that a backup which has succeeded has the writes that clients saw before it began.
func (b *backups) checkReaches(due int64) error {
	if len(b.restored) == 0 || b.restored[len(b.restored)-1].revision < due {
		return fmt.Errorf("a backup began after revision %d and succeeded, and no file has that revision", due)
	}
	return nil
}

// call delays or fails a call to the bucket. A crashed node makes none, so its lock stays.
func (b *backups) call(ctx context.Context, t *background.Task, op string) error {
	w := b.w
	if t.Stopped() || op != "open" && !t.Sleep(w.upTo(10*time.Millisecond)) {
		return context.Canceled
	}
	if w.opt.Faults && w.playing && op != "open" && w.rng.IntN(60) == 0 {
		b.outageEnds = w.time.now + w.upTo(time.Second)
	}
	switch {
	case w.time.now < b.outageEnds:
		return archive.ErrUnavailable
	case op == "close":
		return nil
	case op == "delete":
		w.stats.Backups.Deleted++
	}
	return ctx.Err()
}

// restoreNewest restores the last file, unless that was done before. There must be one from the
// first on, and no backup may ever have a gap.
func (b *backups) restoreNewest(n *simNode) error {
	catalog, err := archive.Location{Store: b.bucket.Store(nil)}.List()
	if errors.Is(err, archive.ErrNotCovered) && len(b.restored) == 0 {
		return nil
	} else if err != nil {
		return fmt.Errorf("list the backups: %w", err)
	}
	newest := catalog.Backups[0]
	for _, one := range catalog.Backups {
		if one.Problem != nil {
			return one.Problem
		} else if one.ID > newest.ID {
			newest = one
		}
	}
	r, stats := restoredBackup{file: newest.Last().Name(), node: n.index, revision: newest.Last().Revision}, &b.w.stats.Backups
	if len(b.restored) > 0 {
		switch previous := b.restored[len(b.restored)-1]; {
		case r.file == previous.file:
			return nil
		case r.file < previous.file || r.revision < previous.revision:
			return fmt.Errorf("the backups went back from %s at revision %d to %s at %d", previous.file, previous.revision, r.file, r.revision)
		case r.node != previous.node:
			stats.Handovers++
		}
	}
	if len(newest.Files) == 1 {
		stats.Full++
	} else {
		stats.Increments++
	}
	space := scratch.Space{Dir: os.TempDir(), Free: func() (uint64, error) { return 1 << 40, nil }}
	restore, err := backup.NewPointRestore(context.Background(), newest.End(), space, backup.RestoreOptions{AllowExposedKeys: true}) // Only the keys are checked.
	if err != nil {
		return fmt.Errorf("restore %s: %w", r.file, err)
	}
	defer restore.Close()
	b.w.note("backup %s at revision %d", r.file, r.revision)
	state, former := restore.Meta, tenancy.FormerFloors(restore.Meta.FormerFloors).ByKey()
	r.kvs, r.changes, r.floor = map[string]*mvccpb.KeyValue{}, map[keyChange]bool{}, func(key []byte) int64 {
		return max(state.Compacted, state.Floors.OfSpan(state.Auth.Tenants(), key, append(slices.Clip(key), 0)), former.At(key))
	}
	b.restored = append(b.restored, r)
	err = newest.End().Versions(func(int) error { return nil }, func(v *mvcc.Version) error {
		r.changes[keyChange{string(v.Key), v.Revision}] = true
		return nil
	})
	if err != nil {
		return err
	}
	return restore.LiveKeys(context.Background(), func(v *mvcc.Version, _ int64) error {
		r.kvs[string(v.Key)] = proto.CloneOf(&mvccpb.KeyValue{
			Key: v.Key, Value: v.Value, CreateRevision: v.CreateRevision, ModRevision: v.Revision, Version: v.Number, Lease: v.Lease,
		})
		importmark.SetSource(r.kvs[string(v.Key)], v.SourceRevision)
		return nil
	})
}

// finish waits until all nodes know of a backup of the last revision, and compares all backups with
// the history.
func (b *backups) finish(last int64) error {
	if b == nil {
		return nil
	}
	w := b.w
	if err := w.quiesce(func() bool {
		return !slices.ContainsFunc(w.remaining(), func(n *simNode) bool {
			state := n.core.BackupProgress.State()
			return state.GetRevision() < last || state.GetError() != ""
		})
	}); err != nil {
		return fmt.Errorf("no backup reaches revision %d: %v: %w", last, w.remaining()[0].core.BackupProgress.State(), err)
	}
	if len(b.restored) == 0 || b.restored[len(b.restored)-1].revision < last {
		return fmt.Errorf("the nodes report a backup of revision %d, which the bucket lacks", last)
	}
	want, events := map[string]*mvccpb.KeyValue{}, w.run.Truth
	for _, r := range b.restored {
		for ; len(events) > 0 && events[0].Kv.ModRevision <= r.revision; events = events[1:] {
			if e := events[0]; e.Delete {
				delete(want, string(e.Kv.Key))
			} else {
				want[string(e.Kv.Key)] = e.Kv
			}
		}
		if !maps.EqualFunc(r.kvs, want, func(a, b *mvccpb.KeyValue) bool { return proto.Equal(a, b) }) {
			return fmt.Errorf("backup %s restores %v at revision %d, and the history has %v", r.file, r.kvs, r.revision, want)
		}
		for _, e := range w.run.Truth[:len(w.run.Truth)-len(events)] {
			if key, revision := e.Kv.Key, e.Kv.ModRevision; revision > r.floor(key) && !r.changes[keyChange{string(key), revision}] {
				return fmt.Errorf("backup %s restores %q with the floor %d, but lacks its change at %d (R17)", r.file, key, r.floor(key), revision)
			}
		}
	}
	return nil
}
