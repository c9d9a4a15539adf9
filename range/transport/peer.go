package transport

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/internal/timing/doubling"
	"github.com/hawser-kv/hawser/internal/timing/patience"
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
	// These have one element for each urgent snapshot in flight, and for each demanded one beyond those.
	sendingUrgent, sendingDemanded chan struct{}
	// demand is the precedence of demanded snapshots over other urgent ones. It is per peer, because a
	// slow receiver would otherwise keep the sender from serving the others.
	demand precedence
	// called has an element once the node has opened a stream while the one to it is down.
	called chan struct{}
	// hurried is when that last ended a pause. It belongs to run.
	hurried time.Time
	// greetings lengthens the timeout of handshake.
	greetings patience.Patience
	log       *zap.Logger

	ctx    context.Context
	cancel context.CancelFunc
	wake   chan struct{} // of one element
	// wakeBulk, of one element, wakes sendBulk.
	wakeBulk chan struct{}

	mu struct {
		sync.Mutex
		waiting []outgoing
		spare   []outgoing // the next array of waiting
		bytes   int        // of waiting and of what is being sent
		unsent  bool
		bulk    bulkQueue
		repeats repeats
		// sending counts the messages that are taken and not done. sendingSince is the oldest queuedAt among them, or 0.
		sending      int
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
		sendingUrgent: make(chan struct{}, maxSnapshotSends), sendingDemanded: make(chan struct{}, maxSnapshotSends),
		log: t.log.With(zap.String("peer", fmt.Sprintf("%x", node))),
	}
	p.wakeBulk = make(chan struct{}, 1)
	p.called = make(chan struct{}, 1)
	p.control.conn, p.control.wake = control, make(chan struct{}, 1)
	p.mu.bulk = bulkQueue{threshold: t.cfg.TargetFrameBytes, limit: t.cfg.MaxQueuedBytes, newest: make(map[replicaKey]*raftpb.Message)}
	p.mu.repeats = repeats{grace: t.cfg.Network.ElectionTimeout / 2, newest: make(map[replicaKey]lastAppend)}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	return p
}

func (p *peer) stop() { p.cancel() }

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
		signal(p.wakeBulk)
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
	if p.t.warnings.Allow(p.slow(), time.Now()) {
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
	p.mu.unsent = true
}

// signal wakes the goroutine that waits on a channel of one element.
func signal(wake chan<- struct{}) {
	select {
	case wake <- struct{}{}:
	default:
	}
}

// slow names the event that the queue overflows.
func (p *peer) slow() string { return fmt.Sprintf("slow %d", p.node) }

// flush wakes the senders for which something was queued since the last time.
func (p *peer) flush() {
	p.control.flush()
	p.mu.Lock()
	unsent := p.mu.unsent
	p.mu.unsent = false
	p.mu.Unlock()
	if unsent {
		signal(p.wake)
	}
}

// take empties the queue. What it returned counts as queued until it is done.
func (p *peer) take() []outgoing {
	p.mu.Lock()
	defer p.mu.Unlock()
	taken := p.mu.waiting
	if len(taken) > 0 && p.mu.sendingSince == 0 {
		p.mu.sendingSince = taken[0].queuedAt
	}
	p.mu.sending += len(taken)
	p.mu.waiting, p.mu.spare, p.mu.unsent = p.mu.spare, nil, false
	return taken
}

// maxSpare bounds the array that a queue keeps after a burst.
const maxSpare = 1024

// recycle takes back the array that take has returned.
func (p *peer) recycle(taken []outgoing) {
	if cap(taken) > maxSpare {
		return
	}
	clear(taken[:cap(taken)])
	p.mu.Lock()
	p.mu.spare = taken[:0]
	p.mu.Unlock()
}

// done ends the time in the queue of messages that were sent or dropped.
func (p *peer) done(msgs []outgoing, sent bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, o := range msgs {
		p.mu.bytes -= o.size
		p.mu.repeats.left(o, sent)
	}
	p.mu.sending -= len(msgs)
	if p.mu.sending == 0 {
		p.mu.sendingSince = 0
	}
}

// run sends until the peer is stopped.
func (p *peer) run() {
	defer func() {
		_ = p.conn.Close() // nothing is on them any more
		_ = p.snapshots.Close()
		_ = p.control.conn.Close()
		p.dropQueued()
	}()
	pause := p.t.cfg.MinBackoff
	for p.ctx.Err() == nil {
		began, closeSocket := time.Now(), p.conn.closer()
		err := p.stream()
		if p.ctx.Err() != nil {
			return
		}
		if !p.up.Load() { // whoever is there has not proved to be the node
			closeSocket()
		}
		p.down(err)
		p.dropQueued()
		if time.Since(began) > p.t.cfg.MaxBackoff {
			pause = p.t.cfg.MinBackoff // it was there for a while
		}
		p.backOff(pause)
		// What came meanwhile would be old when the node is there again.
		p.dropQueued()
		pause = doubling.Next(pause, p.t.cfg.MinBackoff, p.t.cfg.MaxBackoff)
	}
}

// backOff waits before the next stream. If the node calls meanwhile, it only waits for a new connection,
// because a node that has restarted is not ready before it hears from here. That happens once in
// MaxBackoff at most, or two nodes whose streams break at once would drive each other.
func (p *peer) backOff(pause time.Duration) {
	ctx, cancel := context.WithTimeout(p.ctx, pause)
	defer cancel()
	called := p.called
	if time.Since(p.hurried) < p.t.cfg.MaxBackoff {
		called = nil
	}
	select {
	case <-ctx.Done():
	case <-called:
		p.hurried = time.Now()
		p.conn.redial()
		p.conn.WaitForStateChange(ctx, connectivity.TransientFailure)
	}
}

// heardFrom takes the news that the node has opened a stream to this one.
func (p *peer) heardFrom() {
	if !p.up.Load() {
		signal(p.called)
	}
}

// stream opens a stream and sends on it until it breaks.
func (p *peer) stream() error {
	ctx, cancel := context.WithCancel(p.ctx)
	defer cancel()
	s, err := p.handshake(ctx, cancel, p.conn)
	if err != nil {
		return err
	}
	p.arrived()
	var others sync.WaitGroup
	others.Go(func() { p.sendBulk(ctx) })
	others.Go(func() { p.sendControl(ctx) })
	defer func() {
		cancel()
		others.Wait()
	}()
	broken := make(chan error, 1)
	p.t.running.Add(1)
	go func() {
		defer p.t.running.Done()
		var m message
		err := s.RecvMsg(&m)
		if err == nil {
			m.free()
			err = fmt.Errorf("node %x answers a frame", p.node)
		}
		broken <- err
		cancel()
	}()
	for {
		select {
		case err := <-broken:
			return err
		case <-p.wake:
		}
		if err := p.sendAll(s); err != nil {
			select {
			case why := <-broken: // says more than that the stream is over
				return why
			case <-time.After(time.Second):
				return err
			}
		}
	}
}

// handshake opens a stream of frames, which the node has accepted. cancel ends ctx.
func (p *peer) handshake(ctx context.Context, cancel context.CancelFunc, conn *memberConn) (grpc.ClientStream, error) {
	// An interceptor may call the other end first, and a stranger need not answer.
	limit, end := p.greetings.LimitGreeting(ctx, max(handshakeTimeout, 2*p.t.network.DialTimeout()))
	disarm := context.AfterFunc(limit, cancel)
	s, err := open(ctx, conn)
	disarm()
	end()
	if err != nil {
		return nil, err
	}
	// The receiver says that it takes frames from here, and then nothing but why it
	// ends the stream.
	hello, err := p.t.frameOf(p.node, nil)
	if err != nil {
		return nil, err
	}
	if err := send(s, hello); err != nil {
		return nil, err
	}
	var ready message
	if err := s.RecvMsg(&ready); err != nil {
		return nil, err
	}
	err = p.isNode(&ready)
	ready.free()
	return s, err
}

// isNode checks that the process at the address is the node.
func (p *peer) isNode(ready *message) error {
	e, msgs, err := openFrame(ready.buf.ReadOnlyData())
	if err != nil {
		return err
	}
	if want := (envelope{p.t.cfg.ClusterID, p.node, p.t.cfg.NodeID}); e != want || len(msgs) > 0 {
		return fmt.Errorf("node %x of cluster %x is at the address of node %x of cluster %x", e.from, e.cluster, p.node, p.t.cfg.ClusterID)
	}
	return nil
}

// sendAll sends what is queued, in frames.
func (p *peer) sendAll(s grpc.ClientStream) error {
	taken := p.take()
	defer p.recycle(taken)
	for len(taken) > 0 {
		n, _ := frameLength(taken, p.t.cfg.TargetFrameBytes)
		if err := p.sendFrame(s, taken[:n]); err != nil {
			p.drop(taken)
			return err
		}
		p.done(taken[:n], true)
		clear(taken[:n])
		if taken = taken[n:]; len(taken) > 0 {
			taken = appendsLast(append(taken, p.take()...))
			p.stillSending(taken)
		}
	}
	return nil
}

// stillSending dates the delay from the messages that are left after a frame.
func (p *peer) stillSending(left []outgoing) {
	oldest := slices.MinFunc(left, func(a, b outgoing) int { return cmp.Compare(a.queuedAt, b.queuedAt) })
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.sendingSince = oldest.queuedAt
}

// sendFrame sends messages as one frame, and counts them.
func (p *peer) sendFrame(s grpc.ClientStream, msgs []outgoing) error {
	f, err := p.t.frameOf(p.node, msgs)
	if err != nil {
		return err
	}
	p.frames.Add(1)
	p.bytes.Add(uint64(f.buf.Len()))
	if err := send(s, f); err != nil {
		return err
	}
	p.messages.Add(uint64(len(msgs)))
	return nil
}

// frameLength returns how many of msgs fit a frame of the target size, at least one if there
// are any, and their size.
func frameLength(msgs []outgoing, target int) (n, size int) {
	for n < len(msgs) && (n == 0 || size+msgs[n].size <= target) {
		size += msgs[n].size
		n++
	}
	return n, size
}

// appendsLast moves heartbeats, votes and responses ahead of a backlog of appends. Both kinds
// keep their own order.
func appendsLast(msgs []outgoing) []outgoing {
	var others []outgoing
	end := len(msgs)
	for _, o := range slices.Backward(msgs) {
		if o.m.GetType() == raftpb.MsgApp {
			end--
			msgs[end] = o
		} else {
			others = append(others, o)
		}
	}
	slices.Reverse(others)
	copy(msgs, others)
	return msgs
}

func send(s grpc.ClientStream, m *message) error { return s.SendMsg(m) }

// dropQueued empties both queues while there is no stream.
func (p *peer) dropQueued() {
	p.drop(p.take())
	p.dropBulk()
}

// drop gives up messages that were taken from the queue.
func (p *peer) drop(msgs []outgoing) {
	p.report(msgs)
	p.done(msgs, false)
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

// address is the log field with the node's peer URLs.
func (p *peer) address() zap.Field {
	return zap.String("address", strings.Join(p.t.urlsOf(p.node), ","))
}

// arrived notes that the node takes frames.
func (p *peer) arrived() {
	p.up.Store(true)
	p.away.Store(false)
	select {
	case <-p.called: // It says nothing about the next outage.
	default:
	}
	p.log.Info("connected to peer", p.address())
	// Start scripts for etcd, such as Bitnami's, wait for these words.
	p.log.Info("established TCP streaming connection with remote peer", p.address())
	if p.t.cfg.Link != nil {
		p.t.cfg.Link(p.node, true, nil)
	}
}

// down notes that the node takes no frames, and why.
func (p *peer) down(why error) {
	if !p.away.Swap(true) {
		p.log.Warn("peer is unreachable", p.address(), zap.Error(why))
	}
	if was := p.up.Swap(false); was && p.t.cfg.Link != nil {
		p.t.cfg.Link(p.node, false, why)
	}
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
