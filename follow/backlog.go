package follow

import (
	"cmp"
	"fmt"
	"math"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/follow/load"
	"github.com/hawser-kv/hawser/internal/background"
)

const (
	// defaultWatchRevisions is how many revisions etcd sends at a time to a watcher that is behind. Each
	// time it decodes the whole rest of the backlog, and its writes wait.
	defaultWatchRevisions = 1000
	// harmlessBytes of such decoding are not worth a snapshot.
	harmlessBytes = 64 << 20
	// decodeWeight is the cost of a byte that etcd decodes under its lock, in bytes of a snapshot, which
	// it copies without one.
	decodeWeight = 4
	// maxRevisionBytes bounds the estimate of a short backlog. It is about etcd's largest request.
	maxRevisionBytes = 2 << 20
)

// sizeSample is the state of the source's database at a revision. The zero value means unknown.
type sizeSample struct{ revision, compacted, usedBytes int64 }

// backlog is what an etcd source has and the copy lacks.
type backlog struct {
	revisions int64
	// bytes is an estimate. snapshotBytes is the length of the whole database.
	bytes, snapshotBytes int64
}

// backlogBytes estimates the size of the revisions above applied. etcd does not report it, but its
// database has grown by that much since a sample that the copy has reached. If a compaction or a
// defragmentation has freed space meanwhile, the backlog's share of the history stands in.
func backlogBytes(reached, now sizeSample, applied int64) int64 {
	revisions := max(now.revision-applied, 0)
	bytes := float64(now.usedBytes) * float64(revisions) / float64(max(now.revision-now.compacted, revisions, 1))
	if growth := float64(now.usedBytes - reached.usedBytes); reached.usedBytes > 0 && (growth > bytes || growth >= 0 && now.compacted == reached.compacted) {
		bytes = growth
	}
	return int64(min(bytes, float64(revisions)*maxRevisionBytes))
}

// favoursSnapshot reports whether a snapshot costs the source less than a watch.
func (b backlog) favoursSnapshot(watchRevisions int64) bool {
	rounds := math.Ceil(float64(b.revisions) / float64(watchRevisions))
	decoded := float64(b.bytes) * (rounds + 1) / 2
	return decoded > harmlessBytes && decoded*decodeWeight > float64(b.snapshotBytes)
}

func (s *Session) watchRevisions() int64 { return cmp.Or(s.WatchRevisions, defaultWatchRevisions) }

// measureBacklog is backlogAt for a caller that does not know the source's compacted revision. It finds none
// at a Hawser, which reads its history in pages.
func (s *Session) measureBacklog(t *background.Task) (backlog, error) {
	if s.identity.Hawser {
		return backlog{}, nil
	}
	compacted, err := s.source.Compacted(t, max(s.first.Compacted, 0))
	if err != nil {
		return backlog{}, fmt.Errorf("read the source's compacted revision: %w", err)
	}
	return s.backlogAt(t, compacted)
}

// backlogAt samples the size of a source that is compacted at a revision, and returns the backlog.
func (s *Session) backlogAt(t *background.Task, compacted int64) (backlog, error) {
	size, err := s.source.Size(t)
	if err != nil {
		return backlog{}, fmt.Errorf("read the source's size: %w", err)
	}
	applied, now := s.writer.Revision(), sizeSample{size.Revision, max(compacted, 0), size.UsedBytes}
	return backlog{max(size.Revision-applied, 0), backlogBytes(s.progress.sawSize(now, applied), now, applied), size.FileBytes}, nil
}

// ReplayBacklog takes the backlog from snapshots for as long as that is cheaper, and each halves it.
// It takes and returns witnessed, as of Target.LoadCopy. replay fetches and applies one snapshot.
func (s *Session) ReplayBacklog(t *background.Task, witnessed bool, replay func(*background.Task) error) (bool, error) {
	if s.stream != nil { // WatchAhead has spooled the backlog, which then costs the source nothing.
		s.watchedBacklog = math.MaxInt64 / 2
		return witnessed, nil
	}
	if s.record.Promotion.GetStep() == stepSwitching {
		return witnessed, nil // Requests are held, and the copy was close.
	}
	for last := int64(math.MaxInt64); ; {
		b, err := s.measureBacklog(t)
		if s.watchedBacklog = b.revisions; err != nil || !b.favoursSnapshot(s.watchRevisions()) || b.revisions > last/2 {
			return witnessed, err
		}
		if !witnessed { // The session has not just had a snapshot.
			if err := s.rest(t, &s.backoffs.load); err != nil {
				return false, err
			}
		}
		s.Logger.Info("catching up from a snapshot, because a watch would hold up the source's writes",
			zap.Int64("revisions", b.revisions), zap.Int64("estimated-bytes", b.bytes))
		s.showReplay(load.Progress{})
		if err := replay(t); load.CannotReceive(err) {
			s.Logger.Warn("cannot catch up from a snapshot; the watch may hold up the source's writes", zap.Error(err))
			return witnessed, nil
		} else if err != nil {
			return witnessed, err
		}
		last, witnessed = b.revisions, true
	}
}

// checkBacklog ends a session whose stream has fallen so far behind that the next should begin with a
// snapshot. A backlog that was left to the watch must double first.
func (s *Session) checkBacklog(t *background.Task, compacted int64) error {
	if s.identity.Hawser {
		return nil
	}
	b, err := s.backlogAt(t, compacted)
	if err != nil {
		return err
	}
	s.watchedBacklog = min(s.watchedBacklog, b.revisions)
	if b.revisions > max(2*s.watchedBacklog, s.watchRevisions()) && b.favoursSnapshot(s.watchRevisions()) {
		s.Logger.Info("the watch of the source has fallen behind; closing it", zap.Int64("revisions", b.revisions))
		s.End(nil)
	}
	return nil
}
