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
// late. It does the same for a worker that reports progress in a long round. Raft tolerates duplicated
// messages. At any other time a late worker stays silent, so that its groups elect other leaders.
const (
	largeEntryBytes = 8 << 20
	// largeEntryRate, in bytes a second, gives the time allowed for an entry.
	largeEntryRate    = 4 << 20
	maxLargeEntryTime = time.Minute
	// progressTime is how long a report of progress counts.
	progressTime = 2 * time.Second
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

// isRoutine reports whether a message is a heartbeat or its response, for which no read waits.
func isRoutine(m *raftpb.Message) bool {
	return (m.GetType() == raftpb.MsgHeartbeat || m.GetType() == raftpb.MsgHeartbeatResp) && len(m.GetContext()) == 0
}

// recentBeats is how far record looks back, so that a busy range does not add a record for each append.
const recentBeats = 8

func (h *heartbeats) record(sends []outgoing) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, o := range sends {
		for _, m := range o.msgs {
			b := heartbeat{o.group, m.GetFrom(), m.GetTo(), m.GetTerm(), m.GetType(), m.GetVote()}
			switch b.kind {
			case raftpb.MsgHeartbeat, raftpb.MsgHeartbeatResp:
				h.current = append(h.current, b)
			case raftpb.MsgApp:
				// It starts the follower's election timer. A leader that has just woken or won has sent nothing else.
				b.kind = raftpb.MsgHeartbeat
				if !slices.Contains(h.current[max(len(h.current)-recentBeats, 0):], b) {
					h.current = append(h.current, b)
				}
			}
		}
	}
}

// age forgets the older half. The worker calls it when it takes ticks, and Tick for one that gets none.
func (h *heartbeats) age() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.current, h.previous = h.previous[:0], h.current
}

// repeat sends each remembered message once. slackTicks, unless 0, announces a large entry to the
// receiver. It travels in RejectHint, which raft ignores in these messages.
func (h *heartbeats) repeat(t Transport, slackTicks uint64) {
	h.mu.Lock()
	all := slices.Concat(h.previous, h.current)
	h.mu.Unlock()
	sent := make(map[heartbeat]bool)
	for _, b := range all {
		if !sent[b] {
			sent[b] = true
			t.Send(b.group, []*raftpb.Message{{Type: &b.kind, From: &b.from, To: &b.to, Term: &b.term, Vote: &b.vote, RejectHint: &slackTicks}})
		}
	}
	t.Flush()
}

// noteLargeEntries allows time for the entries of a message that is sent or received, or that it announces.
func (s *Store) noteLargeEntries(m *raftpb.Message) {
	for _, e := range m.GetEntries() {
		s.allow(s.ticksFor(len(e.GetData())))
	}
	if kind := m.GetType(); kind == raftpb.MsgHeartbeat || kind == raftpb.MsgHeartbeatResp {
		s.allow(int64(min(m.GetRejectHint(), uint64(maxLargeEntryTime/s.cfg.TickInterval))))
	}
}

// ExpectEntry announces a Raft entry of so many bytes after decompression. If it is large, heartbeats
// are repeated for a while. A proposer calls it before its worker encodes the entry, which can itself
// take an election timeout. Other nodes are told at once, because the copies of the entry can pause
// this process before they have received it. Safe for concurrent use.
func (s *Store) ExpectEntry(size int) {
	ticks := s.ticksFor(size)
	if s.allow(ticks) && s.Err() == nil {
		for _, sh := range s.shards {
			sh.heartbeats.repeat(s.cfg.Transport, uint64(ticks))
		}
	}
}

// ticksFor returns the time allowed for an entry, which is 0 unless it is large.
func (s *Store) ticksFor(size int) int64 {
	if size < largeEntryBytes {
		return 0
	}
	return int64(min(time.Duration(size)*time.Second/largeEntryRate, maxLargeEntryTime) / s.cfg.TickInterval)
}

// allow gives at least so many ticks of slack, and reports whether there were fewer.
func (s *Store) allow(ticks int64) bool {
	if ticks == 0 {
		return false
	}
	until := s.ticks.Load() + ticks
	for {
		old := s.repeatUntil.Load()
		if old >= until || s.repeatUntil.CompareAndSwap(old, until) {
			return old < until
		}
	}
}

// Progress reports work of so many bytes that a member does in its turn. Once a round has as much
// work as a large entry, the worker's heartbeats are repeated for as long as reports keep coming.
// No timeout gets longer. Call it only on the group's worker.
func (s *Store) Progress(group uint64, bytes int64) {
	sh := s.shardOf(group)
	if sh.roundWork += bytes; sh.roundWork >= largeEntryBytes {
		sh.workingUntil.Store(s.ticks.Load() + int64(progressTime/s.cfg.TickInterval))
	}
}

// SlackTicks returns what is left of the time allowed for large entries. The disk and other nodes
// may be that much later than usual before they count as failed. Safe for concurrent use.
func (s *Store) SlackTicks() int { return int(max(s.repeatUntil.Load()-s.ticks.Load(), 0)) }

// crowdedGroups is the number of groups whose heartbeats in every tick take about a tenth of a worker's time.
const crowdedGroups = 500

// Crowded reports whether a group's worker has more loaded groups than that. Safe for concurrent use.
func (s *Store) Crowded(group uint64) bool {
	return s.shardOf(group).counters.loaded.Load() > crowdedGroups
}
