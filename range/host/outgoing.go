package host

import (
	"errors"
	"sync/atomic"

	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/keys"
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

	s      *Snapshots
	m      *raftpb.Message
	source *snapshot.Source
	// breaks keep the others of the node from waiting for it.
	breaks *engine.Breaks
	// stale: a snapshot of the group is being installed here, and the versions that it
	// replaces go from every view of the engine.
	stale atomic.Bool
}

// Send implements raftgroup.Carrier.
func (s *Snapshots) Send(group uint64, m *raftpb.Message) {
	o := &OutgoingSnapshot{Group: group, Replica: m.GetTo(), s: s, m: m}
	s.mu.Lock()
	s.mu.sending[o] = struct{}{}
	s.mu.Unlock()
	s.cfg.Send(o)
}

var errStale = errors.New("host: the range itself takes a snapshot")

// Next appends the next chunk to dst. The first call takes the view of the engine that the
// snapshot is of.
func (o *OutgoingSnapshot) Next(dst []byte) (chunk []byte, last bool, err error) {
	if o.source == nil {
		if o.source, err = snapshot.NewSource(o.s.h.cfg.DB, o.Group, o.m); err != nil {
			return nil, false, err
		}
		o.source.ChunkBytes = o.ChunkBytes
		o.breaks = o.s.cfg.Engine.Breaks()
	}
	o.breaks.Begin()
	defer o.breaks.Rest()
	chunk, last, err = o.source.Next(dst)
	if o.stale.Load() {
		return nil, false, errStale
	}
	return chunk, last, err
}

// Done ends it and tells the group. err is nil if the receiver has installed it, or had no
// use for it.
func (o *OutgoingSnapshot) Done(err error) {
	s := o.s
	s.mu.Lock()
	delete(s.mu.sending, o)
	s.mu.Unlock()
	if o.source != nil {
		err = errors.Join(err, o.source.Close())
	}
	log := s.h.log.With(zap.Uint64("group", o.Group), zap.Uint64("to-replica", o.Replica))
	if o.Group != keys.MetaGroupID && !o.stale.Load() && IsDamage(err) {
		s.h.damaged(o.Group, err) // so that a good replica leads, and sends the next one
	}
	if err == nil {
		log.Info("sent a snapshot")
	} else {
		// Raft asks again, with each heartbeat: while the receiver has not applied the split
		// that begins the range, for one.
		log.Debug("snapshot not sent", zap.Error(err))
	}
	// A range that is not in memory has forgotten what it asked for.
	if o.Group == keys.MetaGroupID || s.h.roster.has(o.Group) {
		s.h.Store.Post(o.Group, raftgroup.Sent{ReplicaID: o.Replica, OK: err == nil})
	}
}
