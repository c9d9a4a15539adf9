package client

import (
	"fmt"
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// A cut that an append follows wakes no sender. A copy of it, a *rider*, leaves in the next Raft frame
// to its node. The stream repeats it with its next message, because frames can be lost. A rider names its
// conversation and its position there, so the node still takes each message once and in order.

// maxEarly bounds the riders that wait for earlier messages. The stream brings the others.
const maxEarly = 1024

// TakeRiders calls add for the riders that a frame to a node should take along. It does not block.
func (s *Server) TakeRiders(node uint64, add func(conversation, position uint64, data []byte)) {
	s.mu.Lock()
	c := s.mu.conversations[node]
	s.mu.Unlock()
	if c == nil {
		return
	}
	q := c.queue
	q.mu.Lock()
	defer q.mu.Unlock()
	for ; !q.mu.due && q.mu.ridden < len(q.mu.waiting); q.mu.ridden++ {
		add(c.id, uint64(q.mu.taken)+uint64(q.mu.ridden), q.mu.waiting[q.mu.ridden].data)
	}
}

// Rider takes a rider from a node's frame.
func (l *GRPCLink) Rider(node, conversation, position uint64, data []byte) {
	l.mu.RLock()
	s := l.mu.streams[node]
	l.mu.RUnlock()
	if s != nil && s.id == conversation && s.arrivals.take(position, data) != nil {
		s.cancel()
	}
}

// arrivals delivers the messages of one conversation once and in order, from its stream and from riders.
type arrivals struct {
	deliver func([]*placementpb.FromSequencer)

	mu sync.Mutex
	// next is the position of the first message that is not delivered, and early has riders beyond it.
	next     uint64
	early    map[uint64][]byte
	messages []*placementpb.FromSequencer
	over     bool
}

// take takes encoded messages that begin at a position.
func (a *arrivals) take(position uint64, encoded ...[]byte) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.over {
		return nil
	}
	if position > a.next {
		if len(a.early) < maxEarly {
			a.early[position] = encoded[0]
		}
		return nil
	}
	for {
		data, ok := a.early[a.next]
		delete(a.early, a.next)
		if i := a.next - position; i < uint64(len(encoded)) {
			data = encoded[i]
		} else if !ok {
			break
		}
		m := new(placementpb.FromSequencer)
		if err := proto.Unmarshal(data, m); err != nil {
			a.over = true
			return fmt.Errorf("a message of the sequencer: %w", err)
		}
		a.messages = append(a.messages, m)
		a.next++
	}
	a.deliver(a.messages)
	clear(a.messages)
	a.messages = a.messages[:0]
	return nil
}

// end returns when nothing more is delivered.
func (a *arrivals) end() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.over = true
}
