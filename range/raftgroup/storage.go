package raftgroup

import (
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/invariants"
	"github.com/hawser-kv/hawser/range/raftlog"
)

// storage is the log as raft sees it.
type storage struct {
	*raftlog.Log
	resent *resendCache
}

// Entries implements raft.Storage. Repeated requests for a large applied entry share one copy of it.
func (s storage) Entries(lo, hi, maxSize uint64) ([]*raftpb.Entry, error) {
	first, _ := s.FirstIndex()
	applied, _ := s.Applied()
	// An applied entry never changes, and a large one fills an answer of at most its size alone.
	cacheable := first <= lo && lo <= applied && lo < hi && maxSize <= largeEntryBytes
	if !cacheable {
		return s.Log.Entries(lo, hi, maxSize)
	}
	if e := s.resent.get(lo); e != nil {
		if invariants.Enabled {
			s.verifyResent(e, lo, hi, maxSize)
		}
		return []*raftpb.Entry{e}, nil
	}
	entries, err := s.Log.Entries(lo, hi, maxSize)
	if len(entries) == 1 {
		s.resent.offer(entries[0])
	}
	return entries, err
}

// verifyResent compares a cached entry with the log's answer, unless that cannot be read.
func (s storage) verifyResent(e *raftpb.Entry, lo, hi, maxSize uint64) {
	plain, err := s.Log.Entries(lo, hi, maxSize)
	if err == nil && (len(plain) != 1 || !proto.Equal(plain[0], e)) {
		invariants.Failf("resend: the cached entry %d of group %d is not the log's", lo, s.ID())
	}
}
