package simulation

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sort"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/follow/load"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/proto/importmark"
	"github.com/hawser-kv/hawser/tests/support/authtext"
)

// maxSourceRest is the longest time for which a source changes nothing.
const maxSourceRest = 8 * time.Second

const (
	sourceClusterID = 0xe7cd0000
	// firstSourceLease is above the IDs that the world's clients use.
	firstSourceLease = 1 << 40
	// sourcePause is the longest time between two of the source's actions.
	sourcePause = 250 * time.Millisecond
	maxOutage   = 4 * time.Second
	// foreignFence is the token of another follower, whose promotion fails.
	foreignFence = 7
	// firstLogLead stands for the entries without a revision that an etcd has gathered.
	firstLogLead = 100
)

// sourceKind says what a source has. A tenant has neither users nor tenants. Its revisions go on rising behind a
// fence, and it begins with imported keys.
type sourceKind struct{ hasUsers, hasTenants, tenant bool }

// sourceObserver checks whoever follows a source.
type sourceObserver interface {
	sourceWrote()
	snapshotTaken()
	calling(*simNode)
}

// source is a model of the cluster that a world follows, with its clients. It acknowledges each
// write at once, and remembers the history that it has compacted.
type source struct {
	sourceKind
	w        *world
	observer sourceObserver
	// hawser leaves gaps between revisions, sends progress and holds one fence. Otherwise it is etcd.
	hawser bool
	// history is in order of revision and sub-revision.
	history             []mvcc.Version
	live                map[string]*mvcc.Version
	revision, compacted int64
	// leases maps the IDs of the living leases to their TTLs.
	leases    map[int64]int64
	lastLease int64
	// auth has no dates, as in a snapshot. dated is what Hawser sends when it is asked for its users.
	auth, dated *auth.State
	handovers   int
	// withholds keeps the streams from sending.
	withholds bool
	fences    []uint64
	// fencedAt is when the last fence took effect.
	fencedAt time.Duration
	// stale is the snapshot of a member that lags. It may be nil.
	stale   *load.Snapshot
	streams []*sourceStream
	// sent is the highest revision that a stream has sent in full.
	sent int64
	// Its own clients go on writing during an outage.
	outageEnds time.Duration
	gone       bool
	// patient keeps enough history for promotions to get far.
	patient bool
	// logLead is etcd's Raft index minus its revision, and bump the revision of its last restore with one.
	logLead, bump int64
	// restore is nil except while a restore has taken the source's place. Its own clients rest meanwhile.
	restore *sourceRestore
}

func newSource(w *world, observer sourceObserver, kind sourceKind) *source {
	s := &source{
		sourceKind: kind, w: w, observer: observer, hawser: w.rng.IntN(3) == 0 || kind.hasTenants || kind.tenant,
		revision: 1, compacted: -1, logLead: firstLogLead, auth: auth.New(), dated: auth.New(),
		live: map[string]*mvcc.Version{}, leases: map[int64]int64{}, lastLease: firstSourceLease,
	}
	if kind.hasUsers {
		s.startUsers()
	} else if kind.tenant {
		s.startImported()
	}
	for range []int{0, 20, 100, 300}[w.rng.IntN(4)] {
		s.act()
	}
	var run func()
	run = func() {
		if s.gone {
			return
		}
		for range 1 + w.rng.IntN(3) {
			s.act()
		}
		pause := sourcePause
		if w.timed {
			pause *= w.followerSlowdown()
		}
		if w.rng.IntN(200) == 0 {
			pause = maxSourceRest
		}
		w.time.after(w.upTo(pause), run)
	}
	w.time.after(0, run)
	return s
}

// startImported gives a tenant keys with the numbers of an earlier source, and no history.
func (s *source) startImported() {
	s.revision, s.compacted = 100, 100
	for i := range keyCount / 2 {
		v := mvcc.Version{
			Place: mvcc.Place{Revision: 99, Sub: uint32(i)}, Key: keyAt(2 * i), Value: fmt.Appendf(nil, "imported %d", i),
			CreateRevision: 2 + s.w.rng.Int64N(90), Number: 1 + s.w.rng.Int64N(3), Origin: importmark.ImportAdded,
		}
		s.history, s.live[string(v.Key)] = append(s.history, v), &v
	}
}

func (s *source) fenced() bool { return len(s.fences) > 0 }

// followed reports whether a copy has a stream.
func (s *source) followed() bool {
	return slices.ContainsFunc(s.streams, func(st *sourceStream) bool { return !st.relayed })
}

func (s *source) lift(token uint64) {
	s.fences = slices.DeleteFunc(s.fences, func(t uint64) bool { return t == token })
}

func (s *source) unreachable() bool { return s.gone || s.w.time.now < s.outageEnds || s.serving() != s }

// act does one thing that happens to a cluster.
func (s *source) act() {
	w := s.w
	if s.restore != nil {
		return
	}
	switch p := w.rng.IntN(200); {
	case p < 1 && w.opt.Faults && w.time.now > 0:
		s.outageEnds = w.time.now + w.upTo(maxOutage)
	case p < 2 && w.opt.Faults && !s.fenced() && w.time.now > 0:
		s.fences = append(s.fences, foreignFence)
		w.time.after(w.upTo(time.Second), func() { s.lift(foreignFence) })
	case p < 8:
		s.stale = s.snapshot()
	case p < 40:
		if !s.fenced() || w.opt.Plant == FenceAdmitsDeletes {
			s.remove()
		}
	case s.tenant && p >= 46 && p < 48, s.tenant && p >= 170:
		s.revision++ // a neighbour's write
	case s.fenced():
	case p < 46:
		s.compact()
	case p < 48:
		s.addRole()
	case p < 60:
		s.lastLease++
		s.leases[s.lastLease] = 2 + w.rng.Int64N(leaseTTL)
	case p < 63 && s.hawser:
		s.revision += 1 + w.rng.Int64N(32) // a failover
	case p < 140:
		s.write(1)
	default:
		s.write(2 + w.rng.IntN(7))
	}
}

// write commits a transaction of distinct keys. Some of them are deleted if there are several.
func (s *source) write(keys int) {
	rng := s.w.rng
	var changes []mvcc.Version
	for _, i := range rng.Perm(keyCount)[:keys] {
		v := mvcc.Version{Key: keyAt(i)}
		if v.Tombstone = keys > 1 && s.live[string(v.Key)] != nil && rng.IntN(5) == 0; !v.Tombstone {
			v.Value = s.w.enlarge(fmt.Appendf(nil, "s%d-%d", s.revision, i))
			if rng.IntN(3) == 0 {
				v.Lease = s.someLease()
			}
		}
		changes = append(changes, v)
	}
	s.commit(changes)
}

// remove deletes a span, or ends a lease. The other leases count as renewed.
func (s *source) remove() {
	rng := s.w.rng
	first := rng.IntN(keyCount)
	start, end := string(keyAt(first)), string(keyAt(first+1+rng.IntN(1+rng.IntN(keyCount))))
	doomed := func(v *mvcc.Version) bool { return start <= string(v.Key) && string(v.Key) < end }
	if len(s.leases) > 2 && rng.IntN(2) == 0 {
		id := s.someLease()
		delete(s.leases, id)
		doomed = func(v *mvcc.Version) bool { return v.Lease == id }
	}
	var changes []mvcc.Version
	for _, key := range slices.Sorted(maps.Keys(s.live)) {
		if doomed(s.live[key]) {
			changes = append(changes, mvcc.Version{Key: []byte(key), Tombstone: true})
		}
	}
	if len(changes) > 0 {
		s.commit(changes)
	}
}

func (s *source) leaseIDs() []int64 { return slices.Sorted(maps.Keys(s.leases)) }

// someLease returns 0 if there is none.
func (s *source) someLease() int64 {
	if len(s.leases) == 0 {
		return 0
	}
	return s.leaseIDs()[s.w.rng.IntN(len(s.leases))]
}

// commit gives changes the next revision.
func (s *source) commit(changes []mvcc.Version) {
	s.revision++
	for sub, v := range changes {
		v.Place = mvcc.Place{Revision: s.revision, Sub: uint32(sub)}
		old := s.live[string(v.Key)]
		switch s.live[string(v.Key)] = &v; {
		case v.Tombstone:
			delete(s.live, string(v.Key))
		case old == nil:
			v.CreateRevision, v.Number = s.revision, 1
		default:
			v.CreateRevision, v.Number = old.CreateRevision, old.Number+1
		}
		s.history = append(s.history, v)
	}
	s.observer.sourceWrote()
	for _, stream := range s.streams {
		stream.sendLater()
	}
}

// compact keeps little history while there are faults, so that it overtakes the follower.
func (s *source) compact() {
	keep := 200 + s.w.rng.Int64N(100)
	if s.w.opt.Faults && !s.patient || s.w.time.now == 0 {
		keep = s.w.rng.Int64N(1 + s.w.rng.Int64N(80))
	}
	if revision := s.revision - keep; revision > max(s.compacted, 0) {
		s.compacted = revision
		s.logLead++
	}
}

func (s *source) addRole() {
	s.changeAuth(authtext.MustParse(fmt.Sprint("add-role r", s.auth.Revision())))
}

// from returns the index of the first version at or above a revision.
func (s *source) from(revision int64) int {
	return sort.Search(len(s.history), func(i int) bool { return s.history[i].Revision >= revision })
}

// at returns the keys that live at a revision, in order.
func (s *source) at(revision int64) (kvs []*mvccpb.KeyValue) {
	heads := map[string]mvcc.Version{}
	for _, v := range s.history[:s.from(revision+1)] {
		heads[string(v.Key)] = v
	}
	for _, key := range slices.Sorted(maps.Keys(heads)) {
		if v := heads[key]; !v.Tombstone {
			kvs = append(kvs, eventOf(v).Kv)
		}
	}
	return kvs
}

func eventOf(v mvcc.Version) *mvccpb.Event {
	e := &mvccpb.Event{Kv: &mvccpb.KeyValue{
		Key: v.Key, Value: v.Value, CreateRevision: v.CreateRevision, ModRevision: v.Revision, Version: v.Number, Lease: v.Lease,
	}}
	if v.Tombstone {
		e.Type = mvccpb.Event_DELETE
	}
	return e
}

// snapshot has what a compaction keeps. etcd removes the rest in order of revision, and may be
// in the middle of that.
func (s *source) snapshot() *load.Snapshot {
	removed := s.compacted
	if removed > 0 && !s.hawser && s.w.rng.IntN(3) == 0 {
		removed = s.w.rng.Int64N(removed)
	}
	heads := map[string]int64{}
	for _, v := range s.history[:s.from(s.compacted+1)] {
		heads[string(v.Key)] = v.Revision
	}
	kept := slices.DeleteFunc(slices.Clone(s.history), func(v mvcc.Version) bool {
		return v.Revision <= removed && v.Revision < s.compacted && (v.Tombstone || v.Revision < heads[string(v.Key)])
	})
	return &load.Snapshot{
		Revision: s.revision, Compacted: s.compacted, Leases: s.ttls(s.leaseIDs()), Auth: s.users(), Versions: inOrder(kept),
		LastBump: func() (int64, error) { return s.bump, nil },
	}
}

func (s *source) users() load.SnapshotAuth {
	if s.tenant {
		return load.SnapshotAuth{Revision: s.auth.Revision(), At: s.revision}
	}
	return load.SnapshotAuth{State: s.auth.Snapshot(), Revision: s.auth.Revision(), At: s.revision}
}

// ttls omits the leases that have ended.
func (s *source) ttls(ids []int64) (all []ingest.Lease) {
	for _, id := range ids {
		if ttl, ok := s.leases[id]; ok {
			all = append(all, ingest.Lease{ID: id, TTL: ttl})
		}
	}
	return all
}

// inOrder returns load.Snapshot.Versions for versions in memory.
func inOrder(all []mvcc.Version) func(visit func(*mvcc.Version) error) error {
	all = slices.SortedFunc(slices.Values(all), func(a, b mvcc.Version) int {
		return cmp.Or(cmp.Compare(a.Revision, b.Revision), cmp.Compare(a.Sub, b.Sub))
	})
	return func(visit func(*mvcc.Version) error) error {
		for _, v := range all {
			if err := visit(&v); err != nil {
				return err
			}
		}
		return nil
	}
}
