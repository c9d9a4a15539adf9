package transport

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/expbackoff"
)

// peer is the way to one node: a queue, and a goroutine that sends what is in it as
// frames while there is a stream, and drops it while there is none.
type peer struct {
	t    *Transport
	node uint64
	conn *memberConn
	// snapshots is a connection of its own.
	snapshots *memberConn
	control   controlLane
	// These have one element for each repair in flight, for each urgent snapshot, and for each demanded one beyond those.
	sendingRepairs, sendingUrgent, sendingDemanded chan struct{}
	// demand is the precedence of demanded snapshots over other urgent ones. It is per peer, because a
	// slow receiver would otherwise keep the sender from serving the others.
	demand precedence
	// called has an element once the node has opened a stream while the one to it is down.
	called chan struct{}
	// hurried is when that last ended a pause. It belongs to run.
	hurried time.Time
	// greetings lengthens the timeout of handshake.
	greetings expbackoff.Patience
	log       *zap.Logger

	ctx    context.Context
	cancel context.CancelFunc
	wake   chan struct{} // of one element
	// wakeBulk, of one element, wakes sendBulk.
	wakeBulk chan struct{}

	mu struct {
		sync.Mutex
		waiting []outgoing
		bytes   int // of waiting and of what is being sent
		bulk    bulkQueue
		repeats repeats
		// sendingSince is the oldest queuedAt among the messages that are taken and not done, or 0.
		sendingSince time.Duration
	}
	up atomic.Bool
	// away is set once the log says that the node is unreachable.
	away                             atomic.Bool
	frames, bytes, messages, dropped atomic.Uint64
	snapshotBytes, receivedBytes     atomic.Uint64
}

type outgoing struct {
	group uint64
	m     *raftpb.Message
	size  int
	// queuedAt is an uptime. Messages that wait together in the main queue share that of the first.
	queuedAt time.Duration
}

// controlShare is the part of a queue that is only for messages without entries:
// elections and heartbeats must not be lost behind a follower that is slow.
const controlShare = 8

func newPeer(t *Transport, node uint64, conn, snapshots, control *memberConn) *peer {
	p := &peer{
		t: t, node: node, conn: conn, snapshots: snapshots, wake: make(chan struct{}, 1),
		sendingRepairs: make(chan struct{}, maxSnapshotSends),
		sendingUrgent:  make(chan struct{}, maxSnapshotSends), sendingDemanded: make(chan struct{}, maxSnapshotSends),
		log: t.log.With(zap.String("peer", fmt.Sprintf("%x", node))),
	}
	p.wakeBulk = make(chan struct{}, 1)
	p.called = make(chan struct{}, 1)
	p.control.conn, p.control.wake = control, make(chan struct{}, 1)
	p.mu.bulk = bulkQueue{threshold: t.cfg.targetFrameBytes, limit: t.cfg.MaxQueuedBytes, newest: make(map[replicaKey]*raftpb.Message)}
	p.mu.repeats = repeats{grace: t.cfg.Network.ElectionTimeout / 2, newest: make(map[replicaKey]lastAppend)}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	return p
}

// queue takes a message, or drops it if it is a repetition or the queue is full.
func (p *peer) queue(group uint64, m *raftpb.Message) {
	o := outgoing{group: group, m: m, size: sizeOf(m)}
	if p.control.offer(o, &p.t.cfg, p.holdsLargeAppend) {
		return
	}
	limit := p.t.cfg.MaxQueuedBytes
	if len(m.GetEntries()) > 0 {
		limit -= limit / controlShare
	}
	p.mu.Lock()
	full := false
	switch {
	case p.mu.bulk.takes(o):
		o.queuedAt = background.Uptime()
		full = !p.mu.bulk.push(o)
		background.Wake(p.wakeBulk)
	case p.mu.repeats.has(o):
	case p.mu.bytes+o.size > limit && p.mu.bytes > 0: // one message always fits an empty queue
		full = true
	default:
		p.enqueueLocked(o)
	}
	p.mu.Unlock()
	if !full {
		return
	}
	p.dropped.Add(1)
	if p.t.warnings.Allow(fmt.Sprintf("slow %d", p.node), time.Now()) {
		p.log.Warn("send queue to peer is full; dropping Raft messages", zap.Int("queued bytes", limit))
	}
	p.t.dropped(group, m)
}

// holdsLargeAppend reports whether one for a replica is queued, which no later append may overtake.
func (p *peer) holdsLargeAppend(to replicaKey) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	last, ok := p.mu.repeats.newest[to]
	return ok && last.expires.IsZero() || p.mu.bulk.newest[to] != nil
}

// enqueueLocked adds a message to the main queue. It reads the clock once for each frame.
func (p *peer) enqueueLocked(o outgoing) {
	if len(p.mu.waiting) == 0 {
		o.queuedAt = background.Uptime()
	} else {
		o.queuedAt = p.mu.waiting[0].queuedAt
	}
	p.mu.waiting = append(p.mu.waiting, o)
	p.mu.bytes += o.size
	p.mu.repeats.queued(o)
}

// flush wakes the senders for which something is queued.
func (p *peer) flush() {
	p.control.flush()
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.mu.waiting) > 0 {
		background.Wake(p.wake)
	}
}

// take empties the queue, which continues in spare. What it returned counts as queued until it is done.
func (p *peer) take(spare []outgoing) []outgoing {
	p.mu.Lock()
	defer p.mu.Unlock()
	taken := p.mu.waiting
	if len(taken) > 0 && p.mu.sendingSince == 0 {
		p.mu.sendingSince = taken[0].queuedAt
	}
	p.mu.waiting = spare
	return taken
}

// maxSpare bounds the array that a queue keeps after a burst.
const maxSpare = 1024

// recycled returns the emptied array of messages that are done, unless it is large.
func recycled(taken []outgoing) []outgoing {
	if cap(taken) > maxSpare {
		return nil
	}
	clear(taken[:cap(taken)])
	return taken[:0]
}

// done ends the time in the queue of the first n messages that were taken, which were sent or dropped. The
// delay then dates from the others.
func (p *peer) done(taken []outgoing, n int, sent bool) {
	var oldest outgoing
	if n < len(taken) {
		oldest = slices.MinFunc(taken[n:], func(a, b outgoing) int { return cmp.Compare(a.queuedAt, b.queuedAt) })
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, o := range taken[:n] {
		p.mu.bytes -= o.size
		p.mu.repeats.left(o, sent)
	}
	p.mu.sendingSince = oldest.queuedAt
}

// sendAll sends messages that were taken, in frames, and those that are queued between two frames.
func (p *peer) sendAll(s grpc.ClientStream, taken []outgoing) error {
	for len(taken) > 0 {
		n := frameLength(taken, p.t.cfg.targetFrameBytes)
		if err := p.sendFrame(s, taken[:n]); err != nil {
			p.drop(taken)
			return err
		}
		p.done(taken, n, true)
		clear(taken[:n])
		if taken = taken[n:]; len(taken) > 0 {
			taken = appendsLast(append(taken, p.take(nil)...))
		}
	}
	return nil
}

// sendFrame sends messages as one frame, with the riders that wait, and counts them.
func (p *peer) sendFrame(s grpc.ClientStream, msgs []outgoing) error {
	all := slices.Clip(msgs)
	p.t.cfg.TakeRiders(p.node, func(conversation, position uint64, data []byte) {
		m := &raftpb.Message{Type: riderType.Enum(), Term: &conversation, Index: &position, Context: data}
		all = append(all, outgoing{m: m, size: sizeOf(m)})
	})
	f, err := p.frameOf(all)
	if err != nil {
		return err
	}
	if err := s.SendMsg(f); err != nil {
		return err
	}
	p.messages.Add(uint64(len(msgs)))
	return nil
}

// frameLength returns how many of msgs fit a frame of the target size, at least one if there
// are any.
func frameLength(msgs []outgoing, target int) int {
	for n, o := range msgs {
		if target -= o.size; target < 0 && n > 0 {
			return n
		}
	}
	return len(msgs)
}

// appendsLast moves heartbeats, votes and responses ahead of a backlog of appends. Both kinds
// keep their own order.
func appendsLast(msgs []outgoing) []outgoing {
	appends := msgs[:0]
	var others []outgoing
	for _, o := range msgs {
		if o.m.GetType() == raftpb.MsgApp {
			appends = append(appends, o)
		} else {
			others = append(others, o)
		}
	}
	return slices.Insert(appends, 0, others...)
}

// dropQueued empties both queues while there is no stream.
func (p *peer) dropQueued() {
	p.drop(p.take(nil))
	p.dropBulk()
}

// drop gives up messages that were taken from the queue.
func (p *peer) drop(msgs []outgoing) {
	p.report(msgs)
	p.done(msgs, len(msgs), false)
}

// report counts dropped messages and tells Raft once for each replica.
func (p *peer) report(msgs []outgoing) {
	told := make(map[replicaKey]bool)
	for _, o := range msgs {
		if o.m.GetType() == raftpb.MsgApp && !told[o.replica()] {
			told[o.replica()] = true
			p.t.dropped(o.group, o.m)
		}
	}
	p.dropped.Add(uint64(len(msgs)))
}

// bufferedTime is how long bytes may wait beyond this process before that counts as a delay. A busy link
// needs some in its buffers, and the acknowledgement may wait for the peer's link too.
const bufferedTime = 200 * time.Millisecond

// delayLocked returns Stats.Delay.
func (p *peer) delayLocked() time.Duration {
	if !p.up.Load() {
		return 0
	}
	now := background.Uptime()
	oldest := cmp.Or(p.mu.sendingSince, now)
	for _, queue := range [...][]outgoing{p.mu.waiting, p.mu.bulk.waiting} {
		if len(queue) > 0 {
			oldest = min(oldest, queue[0].queuedAt)
		}
	}
	return max(now-oldest, p.conn.overdue()-bufferedTime)
}

func (p *peer) stats() Stats {
	p.mu.Lock()
	defer p.mu.Unlock()
	return Stats{
		Up: p.up.Load(), QueuedBytes: p.mu.bytes + p.mu.bulk.bytes, Frames: p.frames.Load(), Bytes: p.bytes.Load(),
		Messages: p.messages.Load(), Dropped: p.dropped.Load(),
		SnapshotBytes: p.snapshotBytes.Load(), ReceivedBytes: p.receivedBytes.Load(), Delay: p.delayLocked(),
	}
}
