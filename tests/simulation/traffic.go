package simulation

import "google.golang.org/protobuf/proto"

// volume is what a node has sent and received. sent is the part of the bytes that it has sent.
type volume struct{ messages, bytes, sent int }

// traffic counts what crosses the network, by node index. A nil traffic counts nothing.
//
// A message is a frame of Raft messages, or one message of a stream. Its bytes are those of its
// protobuf encoding, without the headers of gRPC and TCP.
type traffic map[int]volume

// add counts one message from a to b.
func (t traffic) add(a, b, bytes int) {
	if t == nil {
		return
	}
	t[a] = volume{t[a].messages + 1, t[a].bytes + bytes, t[a].sent + bytes}
	t[b] = volume{t[b].messages + 1, t[b].bytes + bytes, t[b].sent}
}

// message counts a message of a stream.
func (t traffic) message(a, b int, m proto.Message) {
	if t != nil {
		t.add(a, b, proto.Size(m))
	}
}

// frame counts a frame of Raft messages.
func (t traffic) frame(a, b int, msg any) {
	if t == nil {
		return
	}
	bytes := 0
	for _, m := range msg.(*frame).messages {
		bytes += proto.Size(m.Message)
	}
	t.add(a, b, bytes)
}

// returns counts a message from the other node.
func (p *peer) returns(m proto.Message) {
	p.to.w.net.traffic.message(p.to.index, p.from.n.index, m)
	p.to.w.slowLinks.returned(p.from.n, m)
}

// carries counts a message to the other node.
func (p *peer) carries(m proto.Message) { p.to.w.net.traffic.message(p.from.n.index, p.to.index, m) }
