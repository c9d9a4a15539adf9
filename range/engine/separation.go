package engine

import (
	"bytes"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/mvcc"
)

const (
	// maxReferenceDepth is the number of blob files that an SSTable may refer to before its values
	// are rewritten in key order. It bounds the number of files, and is high enough to be rare.
	maxReferenceDepth = 1000
	// rewritePause follows a rewrite that failed or freed nothing. Pebble would repeat it at once.
	rewritePause = 30 * time.Second
)

// Shares of garbage in blob files above which the files with the most are rewritten.
const (
	// routineGarbage costs about one rewrite of each value under random overwrites.
	routineGarbage = 0.3
	trimmedGarbage = 0.1
	lowRoomGarbage = 0.05
	anyGarbage     = 1.0
)

// separation decides when Pebble moves values to blob files, and when it rewrites those. Pebble
// calls its methods with its own lock held, so they never call Pebble.
type separation struct {
	// enabled is true once the data directory is at cluster version 2.
	enabled func() bool
	files   *blobFS
	// evacuating counts the callers that want LSM compactions to copy all values to new blob files.
	evacuating atomic.Int32
	// opened is set once the blob files have been checked. None is read before that.
	opened atomic.Bool
	// corrupt is the id of the last blob file that was too corrupt for a rewrite, or 0.
	corrupt atomic.Uint64

	mu sync.Mutex
	// goals are the garbage shares that callers ask for. The lowest counts.
	goals       []float64
	pausedUntil time.Time
	// failure is the error of the last rewrite.
	failure error
	// resumed is set if the running rewrite began before the last resume. It causes no pause.
	resumed bool
	// inline are the SSTables that hold large values themselves: those that were ingested, or
	// written before cluster version 2. converting are the running LSM compactions that read one.
	inline     map[uint64]bool
	converting map[int]bool
}

func (s *separation) configure(o *pebble.Options) {
	s.converting = make(map[int]bool)
	o.Experimental.ValueSeparationPolicy = s.policy
	o.Experimental.SpanPolicyFunc = func(start []byte) (pebble.SpanPolicy, []byte, error) {
		if !s.enabled() {
			return pebble.SpanPolicy{}, nil, nil
		}
		return mvcc.SeparationSpans(start)
	}
	o.EventListener.CompactionBegin = s.compactionBegan
	o.EventListener.CompactionEnd = s.compactionEnded
	o.EventListener.BlobFileRewriteBegin = s.rewriteBegan
	o.EventListener.BlobFileRewriteEnd = s.rewriteEnded
}

func (s *separation) policy() pebble.ValueSeparationPolicy {
	p := pebble.ValueSeparationPolicy{
		Enabled: s.enabled(), MinimumSize: mvcc.LargeRowBytes,
		MaxBlobReferenceDepth: maxReferenceDepth, TargetGarbageRatio: routineGarbage,
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case !s.opened.Load() || time.Now().Before(s.pausedUntil):
		p.TargetGarbageRatio = anyGarbage
	case len(s.goals) > 0:
		p.TargetGarbageRatio = slices.Min(s.goals)
	}
	// Pebble separates inline values only if no input refers to a blob file, or if the depth is
	// exceeded. Otherwise they would be copied by every later LSM compaction.
	if len(s.converting) > 0 || s.evacuating.Load() > 0 {
		p.MaxBlobReferenceDepth = 0
	}
	return p
}

// aim asks for a share of garbage until done is called.
func (s *separation) aim(share float64) (done func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.goals = append(s.goals, share)
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		i := slices.Index(s.goals, share)
		s.goals = slices.Delete(s.goals, i, i+1)
	}
}

func (s *separation) resume() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pausedUntil, s.failure, s.resumed = time.Time{}, nil, true
}

func (s *separation) rewriteBegan(info pebble.BlobFileRewriteInfo) {
	s.files.rewriteBegan(info)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.resumed = false
}

// paused reports whether rewrites are paused, and the error that caused it, if any.
func (s *separation) paused() (bool, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return time.Now().Before(s.pausedUntil), s.failure
}

func (s *separation) rewriteEnded(info pebble.BlobFileRewriteInfo) {
	s.files.rewriteEnded(info)
	// An SSTable that an excise has cut keeps all its values alive, while Pebble counts them as
	// garbage. Such a rewrite frees nothing.
	if errors.Is(info.Err, pebble.ErrCancelledCompaction) || info.Err == nil && info.Output.ValueSize < info.Input.ValueSize {
		return
	}
	if info.Err != nil {
		s.files.log.Errorf("background error: rewrite of a blob file: %s", info.Err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if errors.Is(info.Err, errCorruptBlob) {
		s.corrupt.Store(uint64(info.Input.BlobFileID))
	}
	if !s.resumed {
		s.pausedUntil, s.failure = time.Now().Add(rewritePause), info.Err
	}
}

func (s *separation) compactionBegan(info pebble.CompactionInfo) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, level := range info.Input {
		for _, t := range level.Tables {
			if s.inline[uint64(t.FileNum)] {
				s.converting[info.JobID] = true
			}
		}
	}
}

func (s *separation) compactionEnded(info pebble.CompactionInfo) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.converting, info.JobID)
}

// noteInline takes the SSTables that hold large values themselves.
func (s *separation) noteInline(tables map[uint64]bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.inline = tables
}

// hasInlineValues reports whether an SSTable of versions holds large values itself.
func hasInlineValues(t pebble.SSTableInfo) bool {
	stats := t.TableStats
	large := stats.NumEntries * mvcc.LargeRowBytes
	if large == 0 || stats.RawValueSize < large {
		return false
	}
	// The raw size includes separated values, and the file size does not.
	return t.Size > 2*stats.RawKeySize+large+minTableBytes || len(t.GetBlobReferenceFiles()) == 0
}

// minTableBytes exceeds the size of an SSTable without rows.
const minTableBytes = 16 << 10

func hasVersions(t pebble.SSTableInfo) bool {
	lower, upper := mvcc.VersionSpan(nil, nil)
	return bytes.Compare(t.Smallest.UserKey, upper) < 0 && bytes.Compare(t.Largest.UserKey, lower) >= 0
}

// SeparatesValues reports whether large values go to blob files. Safe for concurrent use.
func (e *Engine) SeparatesValues() bool { return e.ClusterVersion() >= versionOf(raisedFormat) }
