package load

import (
	"cmp"

	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Snapshot is the state of a source at one revision.
type Snapshot struct {
	Revision int64
	// Compacted is -1 if the source was never compacted.
	Compacted int64
	// Floors are as in etcdfile.State. They need Auth.State.
	Floors []*placementpb.Floor
	Leases []ingest.Lease
	Auth   SnapshotAuth
	// Versions visits all versions by revision and sub-revision, and may be called again. A version
	// is valid during its visit.
	Versions func(visit func(*mvcc.Version) error) error
	// ByKey takes the place of Versions and LastBump in a snapshot that no disk holds, for LoadPart. It visits all versions
	// once, in key order and with a key's newest first. Leases is set when it returns.
	ByKey func(visit func(*mvcc.Version) error) error
	// LastBump returns the revision of the last bump by etcd's restore, or 0. It reads the whole snapshot.
	LastBump func() (int64, error)
	// Bytes estimates the size of the keys and values, for progress reports.
	Bytes int64
	// Skipped is not in the file. The caller sets it if the source was promoted by force.
	Skipped Skipped
	// Lineage is set by the caller too.
	Lineage Lineage

	// release may be nil.
	release func() error
}

// Lineage says whether the source has had the follower's changes. A compaction hides the difference between a change
// that the source has lost and one that it has since replaced.
type Lineage int

const (
	// Unsuspected means that nothing shows a restore of the source.
	Unsuspected Lineage = iota
	// Restored means that the source may have lost changes. Only one that the snapshot shows may replace a key.
	Restored
	// Accepted means that the operator has given up what the source has lost.
	Accepted
)

// Close frees the snapshot's scratch space, or ends its stream.
func (s *Snapshot) Close() error {
	release := s.release
	if s.release = nil; release == nil {
		return nil
	}
	return release()
}

// SnapshotAuth is the users and roles of a source.
type SnapshotAuth struct {
	// State may be nil, which leaves those of the follower unchanged.
	State *placementpb.AuthSnapshot
	// Revision is the source's auth revision.
	Revision uint64
	// At is a revision of the source's keys. State has all changes that precede it.
	At int64
	// Warnings tell the operator where State differs from the source's.
	Warnings []string
}

// Skipped is the revisions that a forced promotion jumped over: above After, up to Through.
type Skipped struct{ After, Through int64 }

func (s Skipped) contains(revision int64) bool { return s.After < revision && revision <= s.Through }

// Options configure Receive and Load.
type Options struct {
	// Space holds the snapshot, and the sorts that exceed SortBytes.
	Space scratch.Space
	// SortBytes is the memory of each of the two sorts. It defaults to scratch.DefaultSortBytes.
	SortBytes int
	// BatchBytes bounds what one call reads from the follower or applies. It defaults to 4 MiB.
	BatchBytes int
	// SkipVersionCheck is that of etcdfile.ReadOptions.
	SkipVersionCheck bool
	// CheckSpace, unless nil, is told how much disk space one copy of the new versions needs at least, before any is
	// written. Its error ends the load.
	CheckSpace func(bytes int64) error
	// Progress is called at the start and end of each stage and at least about once per MiB.
	Progress func(Progress)
}

// ServerSpace returns Space as a server uses it. In that mode a sort starts no goroutine.
func (o Options) ServerSpace() scratch.Space {
	o.Space.BesideServer = true
	return o.Space
}

// BatchLimit returns BatchBytes or its default.
func (o Options) BatchLimit() int { return cmp.Or(o.BatchBytes, 4<<20) }

func (o Options) sortLimit() int { return cmp.Or(o.SortBytes, scratch.DefaultSortBytes) }

func (o Options) newSorter() *scratch.Sorter {
	return scratch.NewSorter(o.ServerSpace(), o.sortLimit())
}
