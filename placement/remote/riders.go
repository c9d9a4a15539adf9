package remote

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

// Rider takes a rider from a node's frame. It does not wait for the stream, whose message may be large.
func (l *Link) Rider(node, conversation, position uint64, data []byte) {
	l.mu.RLock()
	s := l.mu.streams[node]
	l.mu.RUnlock()
	if s != nil && s.id == conversation && s.arrivals.ride(position, data) != nil {
		s.cancel()
	}
}

// arrivals delivers the messages of one conversation once and in order, from its stream and from riders.
type arrivals struct {
	deliver func([]*placementpb.FromSequencer)

	// turn is held while messages are decoded and delivered. Its lock comes before mu.
	turn struct {
		sync.Mutex
		messages []*placementpb.FromSequencer
	}
	mu struct {
		sync.Mutex
		// next is the position of the first message that no turn has taken, and early has the riders from there on.
		next  uint64
		early map[uint64][]byte
		over  bool
	}
}

// take delivers the stream's next messages, which begin at a position.
func (a *arrivals) take(position uint64, encoded ...[]byte) error {
	a.turn.Lock()
	if err := a.deliverAndUnlock(position, encoded); err != nil {
		return err
	}
	return a.deliverRiders()
}

// ride takes a rider.
func (a *arrivals) ride(position uint64, data []byte) error {
	a.mu.Lock()
	if position == a.mu.next || position > a.mu.next && len(a.mu.early) < maxEarly {
		if a.mu.early == nil {
			a.mu.early = map[uint64][]byte{}
		}
		a.mu.early[position] = data
	}
	a.mu.Unlock()
	return a.deliverRiders()
}

// deliverRiders delivers those that are next, unless somebody has the turn. Everybody calls it after a turn.
func (a *arrivals) deliverRiders() error {
	for a.riderIsNext() && a.turn.TryLock() {
		if err := a.deliverAndUnlock(0, nil); err != nil {
			return err
		}
	}
	return nil
}

func (a *arrivals) riderIsNext() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	_, ok := a.mu.early[a.mu.next]
	return ok && !a.mu.over
}

// deliverAndUnlock delivers what is new of the stream's messages, and the riders that follow them. It ends the turn.
func (a *arrivals) deliverAndUnlock(position uint64, encoded [][]byte) error {
	defer a.turn.Unlock()
	messages := a.turn.messages
	for data, ok := a.pop(position, encoded); ok; data, ok = a.pop(position, encoded) {
		m := new(placementpb.FromSequencer)
		if err := proto.Unmarshal(data, m); err != nil {
			a.refuse()
			return fmt.Errorf("a message of the sequencer: %w", err)
		}
		messages = append(messages, m)
	}
	a.deliver(messages)
	clear(messages)
	a.turn.messages = messages[:0]
	return nil
}

// pop takes the next message from those of the stream, or else from the riders.
func (a *arrivals) pop(position uint64, encoded [][]byte) (data []byte, ok bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	data, ok = a.mu.early[a.mu.next]
	if i := a.mu.next - position; i < uint64(len(encoded)) {
		data, ok = encoded[i], true
	}
	if !ok || a.mu.over {
		return nil, false
	}
	delete(a.mu.early, a.mu.next)
	a.mu.next++
	return data, true
}

func (a *arrivals) refuse() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.mu.over = true
}

// end returns when nothing more is delivered.
func (a *arrivals) end() {
	a.turn.Lock()
	defer a.turn.Unlock()
	a.refuse()
}
