package remote

import (
	"sync"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// inbox gives a client what is said to its node one message at a time, whoever says it.
// Of other nodes it keeps nothing: who reads their stream waits for its turn, and reads no
// more meanwhile. The placement service of this node does not wait.
type inbox struct {
	self    uint64
	deliver func(from uint64, m *placementpb.FromSequencer)

	mu struct {
		sync.Mutex
		// busy: somebody delivers.
		busy bool
		free sync.Cond
		// waiting is of this node.
		waiting, spare []*placementpb.FromSequencer
	}
}

func newInbox(self uint64, deliver func(uint64, *placementpb.FromSequencer)) *inbox {
	in := &inbox{self: self, deliver: deliver}
	in.mu.free.L = &in.mu
	return in
}

// take delivers messages of another node before it returns. It must not be called by what
// delivers.
func (in *inbox) take(from uint64, messages []*placementpb.FromSequencer) {
	in.mu.Lock()
	for in.mu.busy {
		in.mu.free.Wait()
	}
	in.mu.busy = true
	in.mu.Unlock()
	for _, m := range messages {
		in.deliver(from, m)
	}
	in.mu.Lock()
	in.unlockAndFinish()
}

// post takes a message of this node. If somebody delivers, they go on with this one.
func (in *inbox) post(m *placementpb.FromSequencer) {
	in.mu.Lock()
	in.mu.waiting = append(in.mu.waiting, m)
	if in.mu.busy {
		in.mu.Unlock()
		return
	}
	in.mu.busy = true
	in.unlockAndFinish()
}

// unlockAndFinish delivers what waits, and gives the turn away.
func (in *inbox) unlockAndFinish() {
	for len(in.mu.waiting) > 0 {
		batch := in.mu.waiting
		in.mu.waiting = in.mu.spare[:0]
		in.mu.Unlock()
		for _, m := range batch {
			in.deliver(in.self, m)
		}
		clear(batch)
		in.mu.Lock()
		in.mu.spare = batch
	}
	in.mu.busy = false
	in.mu.free.Signal()
	in.mu.Unlock()
}
