package simulation

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/follow"
	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/follow/load"
	"github.com/hawser-kv/hawser/internal/background"
	dates "github.com/hawser-kv/hawser/internal/clock"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proxy/standby"
)

const (
	sourceTimeout = time.Second
	// sourceDelay bounds the usual way to the source. A late message can outlast its call.
	sourceDelay = 30 * time.Millisecond
	sourceLate  = 3 * sourceTimeout
	// One of lossOdds messages is lost or late. Those about fences are hit more often.
	lossOdds, fenceLossOdds = 100, 8
)

var (
	errSourceDown   = errors.New("simulation: the source is unreachable")
	errSourceClosed = errors.New("simulation: the connection to the source is closed")
)

// sourceConn implements follow.Source for one node.
type sourceConn struct {
	*source
	n      *simNode
	closed bool
	// interrupts end the calls and streams under way.
	interrupts []*func()
}

// travel calls arrive after a message's way, unless that is lost.
func (s *source) travel(odds int, arrive func()) {
	w, delay := s.w, sourceDelay
	if w.opt.Faults && w.rng.IntN(odds) == 0 {
		if w.stats.Following[lostCall]++; w.rng.IntN(2) == 0 {
			return
		}
		delay = sourceLate
	}
	w.time.after(w.upTo(delay), arrive)
}

// onClose has Close call f, until forget is called.
func (c *sourceConn) onClose(f func()) (forget func()) {
	c.interrupts = append(c.interrupts, &f)
	return func() {
		c.interrupts = slices.DeleteFunc(c.interrupts, func(other *func()) bool { return other == &f })
	}
}

func (c *sourceConn) Close() {
	c.closed = true
	for _, interrupt := range slices.Clone(c.interrupts) {
		(*interrupt)()
	}
}

// callSource runs serve at the source. The request takes effect even if its caller has given up.
func callSource[T any](c *sourceConn, t *background.Task, odds int, serve func() (T, error)) (none T, _ error) {
	if c.closed {
		return none, errSourceClosed
	}
	forget := func() {}
	defer func() { forget() }()
	return background.Await(t, sourceTimeout, func(done func(T, error)) func() {
		forget = c.onClose(func() { done(none, errSourceClosed) })
		c.observer.calling(c.n)
		c.travel(odds, func() {
			answer, err := none, errSourceDown
			if !c.unreachable() {
				answer, err = serve()
			}
			c.travel(odds, func() { done(answer, err) })
		})
		return nil
	})
}

// askSource is callSource for a question that the source always answers.
func askSource[T any](c *sourceConn, t *background.Task, answer func() T) (T, error) {
	return callSource(c, t, lossOdds, func() (T, error) { return answer(), nil })
}

func (c *sourceConn) Identify(t *background.Task) (standby.SourceIdentity, error) {
	return askSource(c, t, func() standby.SourceIdentity {
		id := standby.SourceIdentity{ClusterID: sourceClusterID, Version: "3.7.3", Hawser: c.hawser}
		if c.tenant {
			id.Host = sourceClusterID + 2
		}
		if c.hawser {
			if id.Status = new(adminpb.FollowStatus); c.fenced() {
				id.Status.Phase = adminpb.FollowPhase_FOLLOW_PHASE_FENCED
			}
		}
		return id
	})
}

func (c *sourceConn) Revision(t *background.Task) (int64, error) {
	return askSource(c, t, func() int64 {
		if c.hidesBacklog() {
			return c.sent
		}
		return c.revision
	})
}

func (c *sourceConn) Marks(t *background.Task) (follow.Marks, error) {
	return askSource(c, t, func() follow.Marks {
		return follow.Marks{HasLog: !c.hawser, LeastSurplus: c.logLead, MostSurplus: c.logLead}
	})
}

// Dates returns none, as etcd does.
func (c *sourceConn) Dates(*background.Task) (dates.Marks, error) { return nil, nil }

// hidesBacklog plants PromotedBeforeDrain: a fenced source ends at the last revision that it has sent.
func (s *source) hidesBacklog() bool { return s.w.opt.Plant == PromotedBeforeDrain && s.fenced() }

func (c *sourceConn) Range(t *background.Task, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	return callSource(c, t, lossOdds, func() (*pb.RangeResponse, error) { return c.read(r) })
}

func (c *sourceConn) read(r *pb.RangeRequest) (*pb.RangeResponse, error) {
	revision := cmp.Or(r.Revision, c.revision)
	switch {
	case revision < c.compacted:
		return nil, mvcc.ErrCompacted
	case revision > c.revision:
		return nil, mvcc.ErrFutureRev
	}
	start, end := string(r.Key), string(r.RangeEnd)
	if end == "" {
		end = start + "\x00"
	}
	kvs := slices.DeleteFunc(c.at(revision), func(kv *mvccpb.KeyValue) bool {
		return string(kv.Key) < start || end != "\x00" && string(kv.Key) >= end
	})
	answer := &pb.RangeResponse{Header: &pb.ResponseHeader{Revision: c.revision}, Count: int64(len(kvs))}
	if answer.More = r.Limit > 0 && answer.Count > r.Limit; answer.More {
		kvs = kvs[:r.Limit]
	}
	if !r.CountOnly {
		answer.Kvs = kvs
	}
	return answer, nil
}

// Hold keeps nothing, but tells the floors: a tenant compacts nearly all of its history.
func (c *sourceConn) Hold(t *background.Task, _ *adminpb.HoldRequest) (*adminpb.HoldResponse, error) {
	if !c.hasTenants {
		return nil, nil
	}
	return askSource(c, t, func() *adminpb.HoldResponse {
		held := &adminpb.HoldResponse{Compacted: c.compacted, HighestFloor: c.compacted, Floors: map[uint64]int64{0: c.compacted}}
		for _, tenant := range c.auth.Tenants().All() {
			held.Floors[tenant.Id] = max(c.compacted, tenant.Created, c.revision-3)
			held.HighestFloor = max(held.HighestFloor, held.Floors[tenant.Id])
		}
		return held
	})
}

func (c *sourceConn) Compacted(t *background.Task, known int64) (int64, error) {
	return askSource(c, t, func() int64 { return max(known, c.compacted) })
}

// Snapshot of a Hawser sometimes lacks the space, so that the follower loads in parts.
func (c *sourceConn) Snapshot(t *background.Task, _ load.Options) (*load.Snapshot, error) {
	if c.hawser && !c.tenant && c.w.opt.Faults && c.w.rng.IntN(3) == 0 {
		return nil, scratch.ErrNoSpace
	}
	return askSource(c, t, func() *load.Snapshot {
		c.observer.snapshotTaken()
		if c.stale != nil && c.w.opt.Faults && c.w.rng.IntN(4) == 0 {
			own := *c.stale
			return &own
		}
		return c.snapshot()
	})
}

func (c *sourceConn) Stream(t *background.Task) (*load.Snapshot, error) {
	return askSource(c, t, func() *load.Snapshot {
		c.observer.snapshotTaken()
		s := c.snapshot()
		s.Versions, s.ByKey = nil, byKey(s.Versions)
		return s
	})
}

// byKey returns load.Snapshot.ByKey for load.Snapshot.Versions.
func byKey(inOrder func(func(*mvcc.Version) error) error) func(func(*mvcc.Version) error) error {
	return func(visit func(*mvcc.Version) error) error {
		var all []mvcc.Version
		err := inOrder(func(v *mvcc.Version) error {
			all = append(all, *v)
			return nil
		})
		slices.Reverse(all)
		slices.SortStableFunc(all, func(a, b mvcc.Version) int { return bytes.Compare(a.Key, b.Key) })
		for i := 0; i < len(all) && err == nil; i++ {
			err = visit(&all[i])
		}
		return err
	}
}

// Size makes revisions seem so large that a backlog of a few dozen comes from a snapshot.
func (*sourceConn) MayFence(*background.Task) error { return nil }

func (c *sourceConn) Size(t *background.Task) (follow.Size, error) {
	return askSource(c, t, func() follow.Size {
		bytes := (c.revision - c.compacted) << 20
		return follow.Size{Revision: c.revision, FileBytes: bytes, UsedBytes: bytes}
	})
}

func (c *sourceConn) AuthSnapshot(t *background.Task, _ load.Options) (load.SnapshotAuth, error) {
	return askSource(c, t, func() load.SnapshotAuth {
		users := c.users()
		if c.hawser && !c.tenant {
			users.State = c.dated.Snapshot()
		}
		return users
	})
}

func (c *sourceConn) Auth(t *background.Task) (follow.AuthStatus, error) {
	return askSource(c, t, func() follow.AuthStatus {
		return follow.AuthStatus{Revision: c.auth.Revision(), Enabled: c.auth.Enabled()}
	})
}

func (c *sourceConn) Leases(t *background.Task) ([]int64, error) { return askSource(c, t, c.leaseIDs) }

func (c *sourceConn) TTLs(t *background.Task, ids []int64) ([]ingest.Lease, error) {
	ids = slices.Clone(ids)
	return askSource(c, t, func() []ingest.Lease { return c.ttls(ids) })
}

func (c *sourceConn) Fence(t *background.Task, token uint64) error {
	_, err := callSource(c, t, fenceLossOdds, func() (_ struct{}, err error) {
		switch {
		case slices.Contains(c.fences, token):
		case c.hawser && c.fenced():
			err = errors.New("simulation: the source is already fenced")
		default:
			if !c.fenced() {
				c.write(1) // so that there is something to drain
			}
			c.fences, c.fencedAt = append(c.fences, token), c.w.time.now
		}
		return
	})
	return err
}

func (c *sourceConn) Release(t *background.Task, token uint64) error {
	_, err := callSource(c, t, fenceLossOdds, func() (struct{}, error) {
		if token == foreignFence {
			c.w.failed(fmt.Errorf("node %d releases the fence of another follower", c.n.index))
		}
		if slices.Contains(c.fences, token) {
			c.w.stats.Following[releasedFence]++
		}
		c.lift(token)
		return struct{}{}, nil
	})
	return err
}

func (c *sourceConn) Fences(t *background.Task) ([]uint64, error) {
	return askSource(c, t, func() []uint64 { return slices.Clone(c.fences) })
}

func (c *sourceConn) Watch(t *background.Task, from int64) (standby.SourceStream, error) {
	if _, err := askSource(c, t, func() bool { return true }); err != nil {
		return nil, err
	}
	stream := &sourceStream{source: c.source, next: c.from(from), through: from - 1}
	stream.forget = c.onClose(func() { stream.end(errSourceClosed) })
	if c.streams = append(c.streams, stream); c.closed {
		stream.end(errSourceClosed)
	}
	stream.sendLater()
	return stream, nil
}

// sourceStream implements standby.SourceStream. It sends in order, and may cut a revision into parts.
type sourceStream struct {
	source *source
	// next is the index in the history of the first version to send, and through the last revision
	// that was sent in full.
	next    int
	through int64
	// sending is set while a timer is due to send more.
	sending, wantsProgress bool
	// relayed is set if the stream is for watchers, and not for the copy.
	relayed bool

	arrived standby.SourceChanges
	err     error
	wake    background.Signal
	forget  func()
}

func (st *sourceStream) sendLater() {
	if st.sending || st.err != nil {
		return
	}
	w, delay := st.source.w, 2*sourceDelay
	if st.relayed && w.guest.arrival.promoting() { // The switch may then overtake the last events.
		delay = sourceTimeout
	}
	if w.opt.Faults && w.rng.IntN(60) == 0 {
		delay = sourceLate
	}
	st.sending = true
	w.time.after(w.upTo(delay), st.send)
}

func (st *sourceStream) send() {
	s, w := st.source, st.source.w
	switch st.sending = false; {
	case st.err != nil:
		return
	case s.unreachable() || w.opt.Faults && w.rng.IntN(lossOdds) == 0:
		st.end(errSourceDown)
		return
	case st.through+1 < s.compacted && st.next < len(s.history) && s.history[st.next].Revision < s.compacted:
		st.end(mvcc.ErrCompacted)
		return
	case st.relayed && w.guest.arrival.promoting() && w.opt.Seed%2 == 1: // In these seeds the switch always comes first.
		st.sendLater()
		return
	case s.hidesBacklog(), s.withholds:
		return
	}
	end := len(s.history)
	if end > st.next && w.rng.IntN(3) == 0 {
		end -= w.rng.IntN(end - st.next)
	}
	for _, v := range s.history[st.next:end] {
		st.arrived.Events, st.through = append(st.arrived.Events, eventOf(v)), v.Revision
	}
	switch st.next = end; {
	case end < len(s.history):
		if s.history[end].Revision == st.through && w.opt.Plant != TornRevision {
			w.stats.Following[revisionInParts]++
			st.through--
		}
		st.sendLater()
	case st.wantsProgress:
		st.through, st.wantsProgress = s.revision, false
	}
	st.arrived.Through, s.sent = st.through, max(s.sent, st.through)
	st.wake.Notify()
}

func (st *sourceStream) end(err error) {
	if st.err == nil {
		st.err = err
		st.source.streams = slices.DeleteFunc(slices.Clone(st.source.streams), func(other *sourceStream) bool { return other == st })
		st.wake.Notify()
	}
}

func (st *sourceStream) Next(t *background.Task, timeout time.Duration) (standby.SourceChanges, error) {
	empty := func() bool { return len(st.arrived.Events) == 0 && st.arrived.Through == 0 }
	for left := t.Countdown(timeout); empty() && st.err == nil && left() > 0; {
		if !t.Wait(&st.wake, left()) {
			return standby.SourceChanges{}, errSourceClosed
		}
	}
	if empty() {
		return standby.SourceChanges{}, st.err
	}
	changes := st.arrived
	st.arrived = standby.SourceChanges{}
	return changes, nil
}

func (st *sourceStream) RequestProgress() {
	st.wantsProgress = st.source.hawser || st.relayed
	st.sendLater()
}

func (st *sourceStream) Close() {
	st.forget()
	st.end(errSourceClosed)
}
