package simulation

import (
	"errors"
	"fmt"
	"hash/maphash"
	"maps"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/hawser-kv/hawser/range/raftlog"
	"github.com/hawser-kv/hawser/range/replica"
)

// promises are what Raft's rules let replicas say to each other, checked where they say it:
// a term has one leader, which begins once; a replica votes once in a term; an index and a
// term name one entry; and what a replica has promised it still knows after a crash.
type promises struct {
	// leaders by group and term.
	leaders map[[2]uint64]uint64
	// entries are hashes by group, index and term.
	entries map[[3]uint64]uint64
	// given by group and replica.
	given map[[2]uint64]promise
	// holders are the nodes of replicas, by group and replica.
	holders map[[2]uint64]*simNode
}

// promise is the newest of a replica.
type promise struct {
	term uint64
	// vote in the term, 0 if none is known; index is acknowledged in the term, 0 if none is.
	vote, index uint64
}

// entrySeed is the same for all, so that a seed repeats.
var entrySeed = maphash.MakeSeed()

func newPromises() promises {
	return promises{map[[2]uint64]uint64{}, map[[3]uint64]uint64{}, map[[2]uint64]promise{}, map[[2]uint64]*simNode{}}
}

// said is called for each message that leaves a replica for another.
func (p *promises) said(n *simNode, group uint64, m *raftpb.Message) error {
	replica := [2]uint64{group, m.GetFrom()}
	if was := p.holders[replica]; was != nil && was != n {
		return fmt.Errorf("replica %d of group %d speaks from nodes %d and %d", m.GetFrom(), group, was.index, n.index)
	}
	p.holders[replica] = n
	switch m.GetType() {
	case raftpb.MsgApp, raftpb.MsgHeartbeat:
		at := [2]uint64{group, m.GetTerm()}
		if was := p.leaders[at]; was != 0 && was != m.GetFrom() {
			return fmt.Errorf("group %d has two leaders in term %d: replicas %d and %d", group, m.GetTerm(), was, m.GetFrom())
		}
		p.leaders[at] = m.GetFrom()
		for _, e := range m.GetEntries() {
			at, hash := [3]uint64{group, e.GetIndex(), e.GetTerm()}, maphash.Bytes(entrySeed, e.GetData())
			if was, ok := p.entries[at]; ok && was != hash {
				return fmt.Errorf("group %d has two entries %d of term %d: replica %d sends another one than was sent before", group, e.GetIndex(), e.GetTerm(), m.GetFrom())
			}
			p.entries[at] = hash
		}
		// It must not begin the term again.
		return p.promised(group, m, m.GetFrom(), 0)
	case raftpb.MsgVoteResp:
		if !m.GetReject() {
			return p.promised(group, m, m.GetTo(), 0)
		}
	case raftpb.MsgAppResp:
		if !m.GetReject() && m.GetIndex() > 0 { // index 0 only tells an older leader of the term
			return p.promised(group, m, 0, m.GetIndex())
		}
	}
	return nil
}

// promised notes the vote of whoever sent a message, or what it has of the log; 0 for
// neither.
func (p *promises) promised(group uint64, m *raftpb.Message, vote, index uint64) error {
	at := [2]uint64{group, m.GetFrom()}
	now := p.given[at]
	if m.GetTerm() < now.term {
		return nil
	}
	if m.GetTerm() > now.term {
		now = promise{term: m.GetTerm()}
	}
	if vote != 0 && now.vote != 0 && now.vote != vote {
		return fmt.Errorf("replica %d of group %d votes twice in term %d: for %d and for %d", m.GetFrom(), group, m.GetTerm(), now.vote, vote)
	}
	now.vote, now.index = max(now.vote, vote), max(now.index, index)
	p.given[at] = now
	return nil
}

// kept checks that a replica that begins again knows what it promised.
func (p *promises) kept(n *simNode) error {
	for _, at := range slices.SortedFunc(maps.Keys(p.given), func(a, b [2]uint64) int { return slices.Compare(a[:], b[:]) }) {
		if p.holders[at] != n {
			continue
		}
		if t, err := replica.ReadTombstone(n.core.DB, at[0]); err != nil {
			return err
		} else if !t.Allows(at[1]) {
			continue // it never runs again
		}
		now := p.given[at]
		log, err := raftlog.LoadBlank(n.core.DB, at[0])
		if err != nil {
			return err
		}
		last, err := log.LastIndex()
		hs := log.HardState()
		switch {
		case err != nil:
			return err
		case hs.Term < now.term,
			hs.Term == now.term && now.vote != 0 && hs.Vote != now.vote,
			hs.Term == now.term && last < now.index:
			return errors.Join(errForgotten, fmt.Errorf("replica %d of group %d begins again with term %d, vote %d and %d entries; it has promised %+v", n.id(), at[0], hs.Term, hs.Vote, last, now))
		}
	}
	return nil
}

// errForgotten says that a replica does not know what it promised.
var errForgotten = errors.New("simulation: a promise is forgotten in a crash")
