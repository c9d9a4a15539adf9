package simulation

import (
	"bytes"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/durable"
)

// link is a node's Transport: the Raft messages of a round to one node leave in one
// frame.
type link struct{ n *simNode }

// frame is what the network carries.
type frame struct{ messages []groupMessage }

type groupMessage struct {
	group uint64
	*raftpb.Message
}

// Send implements store.Transport.
func (l link) Send(group uint64, msgs []*raftpb.Message) {
	for _, m := range msgs {
		to := l.n.nodeOf(group, m.GetTo())
		if to < 0 || to >= len(l.n.w.nodes) || to == l.n.index {
			continue
		}
		f := l.n.frames[to]
		if f == nil {
			f = &frame{}
			l.n.frames[to] = f
		}
		m = cloneMessage(m)
		l.n.corruptSent(group, m)
		f.messages = append(f.messages, groupMessage{group, m})
	}
}

// cloneMessage is proto.Clone, with one allocation for the most frequent messages.
func cloneMessage(m *raftpb.Message) *raftpb.Message {
	if len(m.Entries)+len(m.Responses) > 0 || m.Snapshot != nil {
		return proto.CloneOf(m)
	}
	c := new(struct {
		raftpb.Message
		kind    raftpb.MessageType
		reject  bool
		numbers [8]uint64
	})
	c.Type, c.Reject, c.Context = copyInto(&c.kind, m.Type), copyInto(&c.reject, m.Reject), bytes.Clone(m.Context)
	n := &c.numbers
	c.To, c.From, c.Term, c.LogTerm = copyInto(&n[0], m.To), copyInto(&n[1], m.From), copyInto(&n[2], m.Term), copyInto(&n[3], m.LogTerm)
	c.Index, c.Commit, c.Vote, c.RejectHint = copyInto(&n[4], m.Index), copyInto(&n[5], m.Commit), copyInto(&n[6], m.Vote), copyInto(&n[7], m.RejectHint)
	return &c.Message
}

// copyInto copies an optional field, and returns the copy.
func copyInto[T any](to, from *T) *T {
	if from == nil {
		return nil
	}
	*to = *from
	return to
}

// Flush implements store.Transport. A node of a simulation has one thread: sendFrames.
func (link) Flush() {}

// sendFrames sends what a round has for the other nodes.
func (n *simNode) sendFrames() {
	if len(n.frames) == 0 {
		return
	}
	for to := range n.w.nodes {
		if f := n.frames[to]; f != nil {
			delete(n.frames, to)
			for _, m := range f.messages {
				n.w.aimer.raftSent(n, m)
				n.w.sightings.raftSent(n, m)
				n.w.auditor.raftSent(n.peers, m)
				if err := n.w.promises.said(n, m.group, m.Message); err != nil {
					n.w.failed(err)
				}
			}
			n.w.net.send(n.index, to, f)
		}
	}
}

// receive takes a frame that the network delivers. It may come again. What comes for a node
// that is paused waits.
func (n *simNode) receive(from int, msg any) {
	if n.down {
		return
	}
	if paused := n.pausedUntil - n.w.time.now; paused > 0 {
		n.paused[from] = append(n.paused[from], msg)
		if len(n.paused[from]) == 1 {
			life := n.life
			n.w.time.after(paused, func() {
				if n.life == life {
					msgs := n.paused[from]
					delete(n.paused, from)
					n.w.net.release(from, n.index, msgs)
				}
			})
		}
		return
	}
	n.w.auditor.received(n.peers, from)
	if n.arrived == nil {
		n.arrived = map[uint64]uint64{}
	}
	n.arrived[n.w.nodes[from].id()]++
	for _, m := range msg.(*frame).messages {
		if n.down {
			return
		}
		if n.handicap == deafToRanges && m.group != durable.MetaGroupID {
			continue
		}
		if !n.accepts(from, m.group, m.GetFrom()) || n.w.merger.withholds(n, m.group) || n.w.stalls(m.group) || n.w.deposal.withholds(m.group, n.w.nodes[from], n) ||
			n.w.straggler.withholds(m.group, n) {
			continue
		}
		if !n.heldBack.takes(m) {
			n.deliver(m)
		}
	}
}

// deliver gives a Raft message to its replica.
func (n *simNode) deliver(m groupMessage) {
	own := cloneMessage(m.Message)
	if n.corruptReceived(m.group, own) {
		n.core.Ranges.Receive(m.group, own.GetTo(), own)
	}
}
