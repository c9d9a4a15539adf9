package simulation

import (
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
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
		m = proto.CloneOf(m)
		l.n.corruptSent(group, m)
		f.messages = append(f.messages, groupMessage{group, m})
	}
}

// Flush implements store.Transport. A node of a simulation has one thread: sendFrames.
func (link) Flush() {}

// sendFrames sends what a round has for the other nodes.
func (n *simNode) sendFrames() {
	for to := range n.w.nodes {
		if f := n.frames[to]; f != nil {
			delete(n.frames, to)
			for _, m := range f.messages {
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
	for _, m := range msg.(*frame).messages {
		if n.down {
			return
		}
		if !n.accepts(from, m.group, m.GetFrom()) || n.w.merger.withholds(n, m.group) || n.w.stalls(m.group) || n.w.deposal.withholds(m.group, n.w.nodes[from], n) {
			continue
		}
		if m := (groupMessage{m.group, proto.CloneOf(m.Message)}); n.corruptReceived(m.group, m.Message) {
			n.core.Ranges.Receive(m.group, m.GetTo(), m.Message)
		}
	}
}
