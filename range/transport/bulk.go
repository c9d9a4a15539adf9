package transport

import (
	"context"
	"fmt"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
)

// An append larger than Config.targetFrameBytes is a bulk message. It travels on the snapshot
// connection, so that heartbeats and other groups do not wait for it. Each bulk frame is the
// first frame of a new stream, because the receiver acknowledges a first frame after it has
// delivered the messages. This needs nothing new of the receiver.
//
// Later appends for the same replica wait for that acknowledgement. If they arrived first, the
// replica would reject them and the leader would send the large entry again.

// bulkFrameFactor is the target size of a bulk frame in multiples of Config.targetFrameBytes.
const bulkFrameFactor = 8

type replicaKey struct{ group, replica uint64 }

func (o outgoing) replica() replicaKey { return replicaKey{o.group, o.m.GetTo()} }

// bulkQueue holds a peer's unacknowledged bulk messages and the appends that wait behind them.
// The peer's mutex guards it.
type bulkQueue struct {
	// threshold is the size above which an append is a bulk message.
	threshold int
	// limit bounds bytes, not counting the oversized message.
	limit int

	waiting []outgoing
	bytes   int
	// oversized is the one message that was accepted although it did not fit, or the zero value.
	oversized outgoing
	// newest is the last bulk message in waiting for each replica.
	newest map[replicaKey]*raftpb.Message
}

// takes reports whether o belongs in this queue.
func (q *bulkQueue) takes(o outgoing) bool {
	return o.m.GetType() == raftpb.MsgApp && (o.size > q.threshold || q.newest[o.replica()] != nil)
}

// push adds o, or reports false if there is no room.
func (q *bulkQueue) push(o outgoing) bool {
	bulk := o.size > q.threshold
	if last := q.newest[o.replica()]; bulk && last != nil && sameEntries(last, o.m) {
		return true // a probing leader repeats its append for every heartbeat response
	}
	if q.bytes-q.oversized.size+o.size > q.limit {
		if !bulk || q.oversized.m != nil {
			return false
		}
		q.oversized = o
	}
	if bulk {
		q.newest[o.replica()] = o.m
	}
	q.waiting = append(q.waiting, o)
	q.bytes += o.size
	return true
}

// sameEntries reports whether two appends for one replica carry the same entries.
func sameEntries(a, b *raftpb.Message) bool {
	return a.GetTerm() == b.GetTerm() && a.GetIndex() == b.GetIndex() && len(a.GetEntries()) == len(b.GetEntries())
}

// pop removes the first n messages. It also removes, and returns, the appends that no longer
// wait for a bulk message.
func (q *bulkQueue) pop(n int) (released []outgoing) {
	for _, o := range q.waiting[:n] {
		q.bytes -= o.size
		if o.m == q.oversized.m {
			q.oversized = outgoing{}
		}
	}
	q.waiting = slices.Delete(q.waiting, 0, n)
	clear(q.newest)
	for _, o := range q.waiting {
		if o.size > q.threshold {
			q.newest[o.replica()] = o.m
		}
	}
	q.waiting = slices.DeleteFunc(q.waiting, func(o outgoing) bool {
		if q.newest[o.replica()] != nil {
			return false
		}
		released = append(released, o)
		q.bytes -= o.size
		return true
	})
	return released
}

// sendBulk sends bulk messages until ctx ends. A failure drops what is queued and leaves the
// main stream alone.
func (p *peer) sendBulk(ctx context.Context) {
	for ctx.Err() == nil {
		p.mu.Lock()
		n := frameLength(p.mu.bulk.waiting, bulkFrameFactor*p.t.cfg.targetFrameBytes)
		msgs := slices.Clone(p.mu.bulk.waiting[:n])
		p.mu.Unlock()
		if n == 0 {
			background.WaitFor(ctx, p.wakeBulk)
			continue
		}
		closeSocket := p.snapshots.closer()
		if err := p.sendBulkFrame(ctx, msgs); err != nil {
			if fromStranger(err) {
				closeSocket()
			}
			if ctx.Err() == nil && p.t.warnings.Allow(fmt.Sprintf("bulk %d", p.node), time.Now()) {
				p.log.Warn("a large Raft message did not reach a peer and will be sent again", zap.Error(err))
			}
			p.dropBulk()
			continue
		}
		p.messages.Add(uint64(n))
		p.mu.Lock()
		for _, o := range p.mu.bulk.pop(n) {
			p.enqueueLocked(o)
		}
		p.mu.Unlock()
		p.flush()
	}
}

// sendBulkFrame returns once the peer has delivered the messages.
func (p *peer) sendBulkFrame(ctx context.Context, msgs []outgoing) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s, err := open(ctx, p.snapshots, serviceName)
	if err != nil {
		return err
	}
	f, err := p.frameOf(msgs)
	if err != nil {
		return err
	}
	return answer(s, s.SendMsg(f))
}

// dropBulk empties the bulk queue. It must not run while a bulk frame is being sent.
func (p *peer) dropBulk() {
	p.mu.Lock()
	msgs := slices.Clone(p.mu.bulk.waiting)
	p.mu.bulk.pop(len(msgs))
	p.mu.Unlock()
	p.report(msgs)
}
