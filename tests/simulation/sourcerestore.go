package simulation

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/hawser-kv/hawser/follow"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// sourceRestore is the time in which an etcd source loses acknowledged writes in a restore, and gets them back. The
// operator accepts no risk, so the copy must not change, and the world keeps one history.
type sourceRestore struct {
	// restored answers in the source's place, unless it is nil.
	restored *source
	// lostFrom is the first revision that it lacks.
	lostFrom int64
}

// restoredFollower is a cluster or a tenant, as the script of a restore drives it.
type restoredFollower struct {
	await   func(what string, done func() bool) error
	command func(what string, request followRequest) (*adminpb.FollowStatus, error)
	start   followRequest
	// state also returns the source's revision that the copy has.
	state func() (*placementpb.FollowState, int64)
}

// lostKeys is how many keys the lost writes may create. The next key is the one that a restored source rewrites.
const lostKeys = 5

// mayBeRestored picks the seeds. A Hawser's restore changes its cluster ID, and a source with users never rests.
func (s *source) mayBeRestored() bool {
	return !s.hawser && !s.hasUsers && s.w.opt.Plant == NoPlant && s.w.opt.Seed%4 != 3
}

// serving returns the source that a new connection reaches.
func (s *source) serving() *source {
	if s.restore != nil && s.restore.restored != nil {
		return s.restore.restored
	}
	return s
}

// expectsHalt reports whether a message is that of a follower which halts for a restore of its source.
func (w *world) expectsHalt(message string) bool {
	restored := func(s *source) bool { return s != nil && s.restore != nil }
	return (w.following != nil && restored(w.following.source) || w.guest != nil && restored(w.guest.arrival.source)) &&
		strings.HasPrefix(message, "stopped following")
}

// checkKept fails the world if a copy has gone on to a revision of the restored source.
func (s *source) checkKept(copied int64) {
	if s.restore != nil && copied > s.revision {
		s.w.failed(fmt.Errorf("an acknowledged write is lost: the copy has followed a restored source to revision %d, which lacks %v (R14)",
			copied, eventOf(s.history[s.from(s.restore.lostFrom)])))
	}
}

// restoreAndReturn restores the source from before some writes that the follower has. The operator repeats the start
// once, then brings the source's data back, and resumes.
func (s *source) restoreAndReturn(f restoredFollower) error {
	s.restore = &sourceRestore{lostFrom: s.revision}
	record := func() *adminpb.FollowRecord {
		state, _ := f.state()
		return follow.RecordOf(state)
	}
	caughtUp := func() bool {
		_, copied := f.state()
		return copied == s.revision && !s.fenced() && s.followed() && record().Loaded && !record().Diverged
	}
	halted := func() bool { return record().Halted != "" }
	if err := f.await("a copy before the lost writes", caughtUp); err != nil {
		return err
	}
	saved := s.loseWrites()
	if err := f.await("a copy of the lost writes", caughtUp); err != nil {
		return err
	}
	s.restore.restored = saved.startRestored()
	for _, stream := range s.streams {
		stream.sendLater() // It finds the source gone.
	}
	if err := f.await("a halt for the restored source", halted); err != nil {
		return err
	}
	if _, err := f.command("a start without consent", func(t *background.Task, a *follow.Admin) (*adminpb.FollowStatus, error) {
		_, _ = f.start(t, a) // Either it is refused, or following halts again.
		return a.Status(t)
	}); err != nil {
		return err
	}
	if err := f.await("another halt", halted); err != nil {
		return err
	}
	saved.gone, s.restore.restored = true, nil
	if _, err := f.command("a start after the source's return", f.start); err != nil {
		return err
	}
	if err := f.await("a load from the returned source", caughtUp); err != nil {
		return err
	}
	s.restore = nil
	return nil
}

// loseWrites returns a copy of the source, and then commits the writes that this lacks. Most only create keys, which
// contradicts nothing in a compacted source.
func (s *source) loseWrites() (saved *source) {
	rng := s.w.rng
	for i := range lostKeys {
		s.deleteKey(i)
	}
	s.putKey(lostKeys)
	clone := *s
	saved = &clone
	saved.history, saved.live, saved.leases = slices.Clone(s.history), maps.Clone(s.live), maps.Clone(s.leases)
	saved.observer, saved.restore, saved.stale, saved.streams = unobserved{}, nil, nil, nil
	s.restore.lostFrom = s.revision + 1
	for i := range 1 + rng.IntN(lostKeys) {
		s.putKey(i)
	}
	switch rng.IntN(6) {
	case 0:
		s.putKey(lostKeys)
	case 1:
		s.deleteKey(lostKeys)
	}
	return saved
}

// startRestored turns a saved source into what etcdutl makes of it. It may then write past the lost revisions, and compact.
func (s *source) startRestored() *source {
	rng := s.w.rng
	if bump := []int64{0, 0, 2 * lostKeys, 1_000_000}[rng.IntN(4)]; bump > 0 {
		s.revision += bump
		s.compacted, s.bump = s.revision, s.revision
	}
	if s.bump == 0 || rng.IntN(2) == 0 { // Otherwise its new log has made up for the old one.
		s.logLead = -s.revision
	}
	if rng.IntN(3) == 0 {
		return s
	}
	for range 2 * lostKeys {
		s.putKey(lostKeys)
	}
	s.deleteKey(lostKeys)
	s.putKey(lostKeys)
	if rng.IntN(3) > 0 {
		s.compacted = s.revision
	}
	return s
}

func (s *source) putKey(i int) {
	s.commit([]mvcc.Version{{Key: keyAt(i), Value: fmt.Appendf(nil, "s%d-%d", s.revision, i)}})
}

func (s *source) deleteKey(i int) {
	if s.live[string(keyAt(i))] != nil {
		s.commit([]mvcc.Version{{Key: keyAt(i), Tombstone: true}})
	}
}

// unobserved is the observer of a restored source, whose history is not the world's.
type unobserved struct{}

func (unobserved) sourceWrote()     {}
func (unobserved) snapshotTaken()   {}
func (unobserved) calling(*simNode) {}
