package host

import (
	"maps"
	"slices"
	"sync"

	"go.etcd.io/raft/v3/raftpb"
)

// roster is which replicas are in memory, and which will be when they can. Its methods are
// safe for concurrent use.
type roster struct {
	mu struct {
		sync.Mutex
		// loaded has, for each replica in memory, what waits for it to leave.
		loaded map[uint64][]func()
		// awaited are the ranges without a replica here that somebody waits for, oldest first. The host
		// loads them when a split has begun them.
		awaited []uint64
		// called are the replicas that others have spoken to, of groups that are not
		// loaded, by group.
		called map[uint64]uint64
		// requests wait, by group, while a replica takes the place of a blank one.
		requests map[uint64]*raftpb.Message
	}
}

// maxAwaited bounds the ranges that are awaited. A split begins one range at a time; a
// range that is pushed out is loaded when the sequencer reminds its node of it.
const maxAwaited = 1024

func newRoster() *roster {
	r := &roster{}
	r.mu.loaded = make(map[uint64][]func())
	r.mu.called = make(map[uint64]uint64)
	r.mu.requests = make(map[uint64]*raftpb.Message)
	return r
}

// load notes that the replica of a range is in memory.
func (r *roster) load(id uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.loaded[id] = nil
}

// unload notes that it is not any more.
func (r *roster) unload(id uint64) {
	r.mu.Lock()
	waiting := r.mu.loaded[id]
	delete(r.mu.loaded, id)
	r.mu.Unlock()
	for _, then := range waiting {
		then()
	}
}

// whenUnloaded calls then when the replica of a range has left memory, at once if it is not
// there.
func (r *roster) whenUnloaded(id uint64, then func()) {
	r.mu.Lock()
	waiting, loaded := r.mu.loaded[id]
	if loaded {
		r.mu.loaded[id] = append(waiting, then)
	}
	r.mu.Unlock()
	if !loaded {
		then()
	}
}

// has says whether the replica of a range is in memory.
func (r *roster) has(id uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	_, ok := r.mu.loaded[id]
	return ok
}

// ids returns the ranges whose replicas are in memory, ascending.
func (r *roster) ids() []uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Sorted(maps.Keys(r.mu.loaded))
}

// call notes that others have spoken to a replica of a group, unless it is in memory. Who
// loads it takes the note, at once.
func (r *roster) call(group, replicaID uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, ok := r.mu.loaded[group]; !ok {
		r.mu.called[group] = replicaID
	}
}

// takeCalled returns the replica that others have spoken to, 0 if they have not, and the message that was kept for it, or nil.
func (r *roster) takeCalled(group uint64) (replicaID uint64, request *raftpb.Message) {
	r.mu.Lock()
	defer r.mu.Unlock()
	defer delete(r.mu.called, group)
	defer delete(r.mu.requests, group)
	return r.mu.called[group], r.mu.requests[group]
}

// keepRequest keeps a Raft message for the next load of a group.
func (r *roster) keepRequest(group uint64, m *raftpb.Message) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.requests[group] = m
}

// await notes that somebody waits for a range that has no replica here yet.
func (r *roster) await(id uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !slices.Contains(r.mu.awaited, id) {
		r.mu.awaited = append(r.mu.awaited[max(len(r.mu.awaited)+1-maxAwaited, 0):], id)
	}
}

// takeAwaited says whether somebody waited for a range, and forgets it.
func (r *roster) takeAwaited(id uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	before := len(r.mu.awaited)
	r.mu.awaited = slices.DeleteFunc(r.mu.awaited, func(other uint64) bool { return other == id })
	return len(r.mu.awaited) < before
}
