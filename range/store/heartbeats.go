package store

import (
	"slices"
	"sync"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// Writing and applying a large entry can occupy its worker for longer than an election timeout,
// and the other workers wait for the engine meanwhile. For a limited time after such an entry,
// each tick therefore repeats the last heartbeats and heartbeat responses of the workers that are
// late. Raft tolerates duplicated messages. At any other time a late worker stays silent, so that
// its groups elect other leaders.
const (
	largeEntryBytes = 8 << 20
	// largeEntryRate, in bytes a second, gives the time allowed for an entry.
	largeEntryRate    = 4 << 20
	maxLargeEntryTime = time.Minute
)

// heartbeats remembers what a shard has sent since the tick before its last.
type heartbeats struct {
	mu                sync.Mutex
	current, previous []heartbeat
}

// heartbeat is a heartbeat or a response without its commit index and context: a repetition
// confirms no read and puts no group to sleep.
type heartbeat struct {
	group, from, to, term uint64
	kind                  raftpb.MessageType
	// vote carries the sender's write pressure.
	vote uint64
}

func (h *heartbeats) record(sends []outgoing) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, o := range sends {
		for _, m := range o.msgs {
			if kind := m.GetType(); kind == raftpb.MsgHeartbeat || kind == raftpb.MsgHeartbeatResp {
				h.current = append(h.current, heartbeat{o.group, m.GetFrom(), m.GetTo(), m.GetTerm(), kind, m.GetVote()})
			}
		}
	}
}

// age forgets the older half. The worker calls it when it takes ticks.
func (h *heartbeats) age() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.current, h.previous = h.previous[:0], h.current
}

// repeat sends each remembered message once.
func (h *heartbeats) repeat(t Transport) {
	h.mu.Lock()
	all := slices.Concat(h.previous, h.current)
	h.mu.Unlock()
	sent := make(map[heartbeat]bool)
	for _, b := range all {
		if !sent[b] {
			sent[b] = true
			t.Send(b.group, []*raftpb.Message{{Type: &b.kind, From: &b.from, To: &b.to, Term: &b.term, Vote: &b.vote}})
		}
	}
	t.Flush()
}

// noteLargeEntries allows time for the entries of a message that is sent or received.
func (s *Store) noteLargeEntries(m *raftpb.Message) {
	for _, e := range m.GetEntries() {
		s.ExpectEntry(len(e.GetData()))
	}
}

// ExpectEntry announces a Raft entry of so many bytes. If it is large, heartbeats are repeated for
// a while. A proposer calls it before its worker encodes the entry, which can itself take an
// election timeout. Safe for concurrent use.
func (s *Store) ExpectEntry(size int) {
	if size < largeEntryBytes {
		return
	}
	allowed := min(time.Duration(size)*time.Second/largeEntryRate, maxLargeEntryTime)
	until := s.ticks.Load() + int64(allowed/s.cfg.TickInterval)
	for old := s.repeatUntil.Load(); old < until && !s.repeatUntil.CompareAndSwap(old, until); {
		old = s.repeatUntil.Load()
	}
}

// SlackTicks returns what is left of the time allowed for large entries. The disk and other nodes
// may be that much later than usual before they count as failed. Safe for concurrent use.
func (s *Store) SlackTicks() int { return int(max(s.repeatUntil.Load()-s.ticks.Load(), 0)) }
