package simulation

import (
	"bytes"
	"errors"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/raftlog"
)

// mistakes is what the planted bugs of a cluster remember of a life of a node.
type mistakes struct {
	// round is the newest that the node's sequencer has begun (ConfirmedByOldRound).
	round []byte
	// grants are the newest of each range, and the epochs of their sequencers (OldGrantUsed).
	grants map[uint64]oldGrant
	// owed are questions of other replicas without an answer (VoteBeforeSync,
	// AppendBeforeSync).
	owed []groupMessage
	// follows is the leader of each group as the node knows it (LeaderNotForgotten).
	follows map[uint64]uint64
}

type oldGrant struct {
	epoch uint64
	first int64
}

func newMistakes() mistakes {
	return mistakes{grants: map[uint64]oldGrant{}, follows: map[uint64]uint64{}}
}

// corruptSent plants what goes wrong when a Raft message leaves.
func (n *simNode) corruptSent(group uint64, m *raftpb.Message) {
	switch n.w.opt.Plant {
	case ConfirmedByOldRound:
		if group == durable.MetaGroupID && m.GetType() == raftpb.MsgHeartbeat && len(m.GetContext()) > 0 {
			n.mistakes.round = m.GetContext()
		}
	case LeaderNotForgotten:
		if m.GetType() == raftpb.MsgPreVote || m.GetType() == raftpb.MsgVote {
			delete(n.mistakes.follows, group)
		}
	}
}

// corruptReceived plants what goes wrong when a Raft message arrives. It reports whether the
// node hears it at all.
func (n *simNode) corruptReceived(group uint64, m *raftpb.Message) bool {
	switch n.w.opt.Plant {
	case ConfirmedByOldRound:
		// The answer to an earlier round counts for one that began since.
		if group == durable.MetaGroupID && m.GetType() == raftpb.MsgHeartbeatResp && len(m.GetContext()) > 0 {
			for shard := range n.core.Store.Workers() {
				if _, err := n.runRound(shard); err != nil {
					n.w.failedIf(n.faulted(err))
					return false
				}
			}
			m.Context = n.mistakes.round
		}
	case VoteBeforeSync:
		if m.GetType() == raftpb.MsgVote {
			n.mistakes.owed = append(n.mistakes.owed, groupMessage{group, m})
		}
	case AppendBeforeSync:
		if m.GetType() == raftpb.MsgApp && len(m.GetEntries()) > 0 {
			n.mistakes.owed = append(n.mistakes.owed, groupMessage{group, m})
		}
	case LeaderNotForgotten:
		// Raft does not vote against a leader that it knows of.
		switch m.GetType() {
		case raftpb.MsgApp, raftpb.MsgHeartbeat:
			n.mistakes.follows[group] = m.GetFrom()
		case raftpb.MsgPreVote, raftpb.MsgVote:
			if group != durable.MetaGroupID && !slices.Contains(n.core.Ranges.Loaded(), group) {
				delete(n.mistakes.follows, group) // who slept knows of none
			}
			return n.mistakes.follows[group] == 0 || len(m.GetContext()) > 0
		}
	}
	return true
}

// answerEarly answers votes and appends that are written and not synced.
func (n *simNode) answerEarly() error {
	owed := n.mistakes.owed
	n.mistakes.owed = nil
	for _, q := range owed {
		log, err := raftlog.LoadBlank(n.core.DB, q.group)
		if err != nil {
			return err
		}
		last, _ := log.LastIndex()
		answer := &raftpb.Message{From: new(q.GetTo()), To: new(q.GetFrom()), Term: new(q.GetTerm())}
		hs, index := log.HardState(), q.GetIndex()+uint64(len(q.GetEntries()))
		switch {
		case hs.Term < q.GetTerm(), hs.Term == q.GetTerm() && q.GetType() == raftpb.MsgApp && last < index:
			n.mistakes.owed = append(n.mistakes.owed, q) // the round has not come to it
			continue
		case hs.Term > q.GetTerm():
			continue
		case q.GetType() == raftpb.MsgApp:
			answer.Type, answer.Index = raftpb.MsgAppResp.Enum(), &index
		case hs.Vote == q.GetFrom():
			answer.Type = raftpb.MsgVoteResp.Enum()
		default:
			continue
		}
		link{n}.Send(q.group, []*raftpb.Message{answer})
	}
	return nil
}

// corruptAsked plants what goes wrong when the sequencer is asked. It reports whether it is.
func (p *peers) corruptAsked(asked **placementpb.ToSequencer) bool {
	m := *asked
	if w := p.n.w; w.opt.Plant == OldPermitUsed {
		m = proto.CloneOf(m)
		switch b := m.Body.(type) {
		case *placementpb.ToSequencer_Grant:
			b.Grant.Permit, b.Grant.OtherPermits = w.corruptPermit(b.Grant.Permit), nil
		case *placementpb.ToSequencer_Query:
			b.Query.Permit = w.corruptPermit(b.Query.Permit)
		case *placementpb.ToSequencer_TxnCommit:
			b.TxnCommit.Permit = w.corruptPermit(b.TxnCommit.Permit)
		}
		*asked = m
	}
	r := m.GetLeaseKeepAlive()
	if p.n.w.opt.Plant != RenewalIgnored || r == nil {
		return true
	}
	p.hear(p.sequencer, &placementpb.FromSequencer{ClusterId: m.ClusterId, Epoch: p.epoch, Session: m.Session, Body: &placementpb.FromSequencer_Lease{
		Lease: &placementpb.LeaseAnswer{Id: r.Id, Granted: leaseTTL}}})
	return false
}

// corruptPermit has the sequencer let pass what was allowed under any state of
// authentication (OldPermitUsed).
func (w *world) corruptPermit(permit uint64) uint64 {
	if w.opt.Plant == OldPermitUsed {
		return placementpb.Unchecked
	}
	return permit
}

// corruptHeard plants what goes wrong when the sequencer speaks.
func (n *simNode) corruptHeard(m *placementpb.FromSequencer) *placementpb.FromSequencer {
	m = n.w.mover.splitWithOldReplicas(m)
	if n.w.opt.Plant == TermNotChecked && m.CheckTerm {
		m = proto.CloneOf(m)
		m.CheckTerm = false
		return m
	}
	if in := m.GetReplicaPoll().GetIntent(); n.w.opt.Plant == ReportedOnPoll && in.GetChange().GetKind() == rangepb.ReplicaChange_KIND_PROMOTE {
		if d := n.core.Ranges.Readers.Descriptor(in.RangeId); d != nil && d.ReplicaSetVersion == in.Version {
			next, _ := d.After(in.Change) // the sequencer has checked it
			n.core.Client.Send(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_ReplicaReport{ReplicaReport: &placementpb.ReplicaReport{Desc: next}}})
			m = proto.CloneOf(m)
			m.GetReplicaPoll().Intent = nil
		}
		return m
	}
	if n.w.opt.Plant == LeaseRangeMissed && len(m.GetLease().GetSpans()) > 1 {
		m = proto.CloneOf(m)
		m.GetLease().Spans = m.GetLease().Spans[1:]
		return m
	}
	g := m.GetGrant()
	if n.w.opt.Plant != OldGrantUsed || g == nil || g.Refused {
		return m
	}
	old, ok := n.mistakes.grants[g.RangeId]
	n.mistakes.grants[g.RangeId] = oldGrant{m.Epoch, g.First}
	if ok && old.epoch < m.Epoch {
		m = proto.CloneOf(m)
		m.GetGrant().First = old.first
	}
	return m
}

// proposeAgain says whether a write that was answered with err is to be sent once more though
// its fate is not known (ProposedAgain).
func (w *world) proposeAgain(err error) bool {
	var re *rangepb.Error
	return w.opt.Plant == ProposedAgain && errors.As(err, &re) && re.Kind == rangepb.Unknown
}

// corruptPieces plants what goes wrong when replicas are read.
func (p *peers) corruptPieces(pieces []rangepb.Piece) []rangepb.Piece {
	if p.n.w.opt.Plant != ServedUnresolved {
		return pieces
	}
	pieces = append([]rangepb.Piece(nil), pieces...)
	for i := range pieces {
		pieces[i].Resolve = 0
	}
	return pieces
}

// installing plants what goes wrong when f installs a snapshot.
func (n *simNode) installing(f func()) error {
	if n.w.opt.Plant != OldRowsKept {
		f()
		return nil
	}
	b := n.core.DB.NewBatch()
	it, err := n.core.DB.NewIter(&pebble.IterOptions{LowerBound: []byte{durable.VersionPrefix}, UpperBound: []byte{durable.VersionPrefix + 1}})
	if err != nil {
		return err
	}
	for it.First(); it.Valid(); it.Next() {
		if err := b.Set(bytes.Clone(it.Key()), bytes.Clone(it.Value()), nil); err != nil {
			return err
		}
	}
	if err := it.Close(); err != nil {
		return err
	}
	f()
	return errors.Join(n.core.DB.Apply(b, pebble.NoSync), b.Close())
}
