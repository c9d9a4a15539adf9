package host

import (
	"cmp"
	"errors"
	"slices"
	"sync/atomic"

	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/raftgroup"
	"github.com/hawser-kv/hawser/range/snapshot"
)

// OutgoingSnapshot is a snapshot for a replica on another node. It belongs to one
// goroutine at a time.
type OutgoingSnapshot struct {
	// Group and Replica say whom it is for.
	Group, Replica uint64
	// ChunkBytes is that of snapshot.Source. Who carries it may set it before the first Next.
	ChunkBytes int
	// Paused is set by the carrier while this node holds the next chunk back. The receiver is not
	// blamed for that time.
	Paused atomic.Bool

	s      *Snapshots
	m      *raftpb.Message
	source *snapshot.Source
	// endScan is set with source. Until it is called, what is read hardly grows the block cache.
	endScan func()
	// stale says that the replica is being replaced or removed here, so a view may show it in part.
	stale atomic.Bool
	// urgent is closed when a quorum waits for it.
	urgent chan struct{}
	// demanded is closed when writes wait too.
	demanded chan struct{}
	// sent counts the bytes of its chunks.
	sent atomic.Int64
	// versionBytes is that of source, for other goroutines.
	versionBytes atomic.Int64
	// unreadable: it has failed on this node, or this node has given it up as outdated.
	unreadable bool
	// reviewed is sent as of the last Review, and quiet counts the reviews since it has grown. They
	// and giveUp are guarded by Snapshots.mu.
	reviewed int64
	quiet    int
	giveUp   func()
}

// Send implements raftgroup.Carrier.
func (s *Snapshots) Send(group uint64, m *raftpb.Message) {
	o := &OutgoingSnapshot{Group: group, Replica: m.GetTo(), s: s, m: m, urgent: make(chan struct{}), demanded: make(chan struct{})}
	s.mu.Lock()
	s.mu.sending[group] = append(s.mu.sending[group], o)
	s.mu.Unlock()
	s.cfg.Send(o)
}

// Expedite implements raftgroup.Carrier.
func (s *Snapshots) Expedite(group, replica uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, o := range s.mu.sending[group] {
		if o.Replica == replica && !o.IsUrgent() {
			close(o.urgent)
		}
	}
}

// Demand implements replica.Carrier.
func (s *Snapshots) Demand(rangeID uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, o := range s.mu.sending[rangeID] {
		if o.IsUrgent() && !background.Closed(o.demanded) {
			close(o.demanded)
		}
	}
}

// Demanded is closed once the snapshot is urgent and writes wait for it. Safe for concurrent use.
func (o *OutgoingSnapshot) Demanded() <-chan struct{} { return o.demanded }

// Urgent is closed once a quorum of the group waits for the snapshot. It then goes before all
// others, at full speed. Safe for concurrent use.
func (o *OutgoingSnapshot) Urgent() <-chan struct{} { return o.urgent }

// IsUrgent reports whether Urgent is closed.
func (o *OutgoingSnapshot) IsUrgent() bool { return background.Closed(o.urgent) }

// IsMove reports whether the snapshot adds a replica to a range that has enough working voters already: as many
// as its rule asks for, or else the cluster.
func (o *OutgoingSnapshot) IsMove(members *placementpb.NodeList) bool {
	h, voters := o.s.h, uint32(0)
	d := h.Readers.Descriptor(o.Group)
	if d == nil {
		return false
	}
	switch d.Replica(o.Replica).GetReason() {
	case rangepb.MoveReason_MOVE_REASON_NODE_DOWN, rangepb.MoveReason_MOVE_REASON_CORRUPT:
		return false
	}
	for _, r := range d.Replicas {
		if !d.HasVoterOn(r.NodeId) {
			continue
		}
		if r.ReplicaId == o.Replica || r.NodeId != h.cfg.NodeID && h.cfg.Silent(r.NodeId) {
			return false
		}
		voters++
	}
	return voters >= cmp.Or(members.Rules().For(d.Start).GetReplicas(), members.GetHeader().GetReplicas())
}

// outdated reports whether the snapshot is for a learner, and has keys that a split has since given to another
// range. Its receiver would refuse that range's snapshots until this one has ended, although those keys may no longer
// be meant for it. A voter's stale replica lets them overtake instead.
func (o *OutgoingSnapshot) outdated() bool {
	d := o.s.h.Readers.Known(o.Group)
	return d.Replica(o.Replica).GetLearner() && o.source.Header().HasData && !d.Span().Covers(o.source.Header().Span)
}

var (
	errStale    = errors.New("host: the range itself takes a snapshot")
	errOutdated = errors.New("host: the range was split during its snapshot")
)

// Next appends the next chunk to dst. The first call takes the view of the engine that the
// snapshot is of. The call does not rest, because the carrier paces the chunks. After an error, Raft asks
// for another snapshot.
func (o *OutgoingSnapshot) Next(dst []byte) (chunk []byte, last bool, err error) {
	defer func() {
		o.unreadable = err != nil
		o.sent.Add(int64(len(chunk)))
	}()
	if o.source == nil {
		if o.source, err = snapshot.NewSource(o.s.h.cfg.DB, o.Group, o.m); err != nil {
			if d := o.s.h.Readers.Known(o.Group); d != nil && errors.Is(err, snapshot.ErrPending) {
				o.s.hurryDeletions(o.Group, d.Span())
			}
			return nil, false, err
		}
		if h := o.source.Header(); h.HasData {
			h.DiskBytes = o.s.diskBytes(h.Span)
		}
		o.source.ChunkBytes = o.ChunkBytes
		o.endScan = o.s.cfg.Engine.BeginScan()
	}
	chunk, last, err = o.source.Next(dst)
	if o.stale.Load() {
		return nil, false, errStale
	}
	if err == nil && !last && o.outdated() {
		return nil, false, errOutdated
	}
	o.versionBytes.Store(o.source.VersionBytes())
	return chunk, last, err
}

// Progress returns how far the snapshots of ranges are that this node is sending, in the order of their ranges.
// Those that have read no version yet are left out, so the list is as short as the number of open streams.
func (s *Snapshots) Progress() (sending []*placementpb.SnapshotProgress) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, attempts := range s.mu.sending { // in any order: they are sorted below
		for _, o := range attempts {
			if sent := o.versionBytes.Load(); sent > 0 {
				sending = append(sending, &placementpb.SnapshotProgress{RangeId: o.Group, ReplicaId: o.Replica, SentBytes: uint64(sent)})
			}
		}
	}
	slices.SortFunc(sending, func(a, b *placementpb.SnapshotProgress) int {
		return cmp.Or(cmp.Compare(a.RangeId, b.RangeId), cmp.Compare(a.ReplicaId, b.ReplicaId), cmp.Compare(a.SentBytes, b.SentBytes))
	})
	return sending
}

// Done ends it and tells the group. err is nil if the receiver has installed it, or had no
// use for it.
func (o *OutgoingSnapshot) Done(err error) {
	s := o.s
	s.mu.Lock()
	s.mu.sending[o.Group] = slices.DeleteFunc(s.mu.sending[o.Group], func(other *OutgoingSnapshot) bool { return other == o })
	if len(s.mu.sending[o.Group]) == 0 {
		delete(s.mu.sending, o.Group)
	}
	s.endedLocked(o, err)
	s.mu.Unlock()
	if o.source != nil {
		err = errors.Join(err, o.source.Close())
		o.endScan()
	}
	log := s.h.log.With(zap.Uint64("group", o.Group), zap.Uint64("to-replica", o.Replica))
	if o.Group != durable.MetaGroupID && !o.stale.Load() && IsDamage(err) {
		s.h.damaged(o.Group, err) // so that a good replica leads, and sends the next one
	}
	if err == nil {
		log.Info("sent a snapshot", zap.Int64("bytes", o.versionBytes.Load()))
	} else {
		// Raft asks again, with each heartbeat: while the receiver has not applied the split
		// that begins the range, for one.
		log.Debug("snapshot not sent", zap.Error(err))
	}
	// A range that is not in memory has forgotten what it asked for.
	if o.Group == durable.MetaGroupID || s.h.roster.has(o.Group) {
		s.h.Store.Post(o.Group, raftgroup.Sent{ReplicaID: o.Replica, OK: err == nil})
	}
}
