package recovery

import (
	"cmp"
	"errors"
	"fmt"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/raftlog"
)

// metaGroup is the newest surviving replica of the meta group.
type metaGroup struct {
	on    *survivor
	log   *raftlog.Log
	state *meta.State
	// holders are the nodes of all surviving replicas.
	holders []uint64
	// former: the replica was removed from the group, any time ago.
	former bool
	// recordedFollow is the newest follow state of the survivors outside the group, or nil.
	recordedFollow *placementpb.FollowState

	// The fields below are set by replay.

	// lastIndex is that of the last entry in state.
	lastIndex uint64
	// txns are the transactions and the ingests in the retained log.
	txns []*placementpb.Transaction
	// abandoned are those of txns that this replica proposed, and gave up unanswered.
	abandoned []*placementpb.Transaction
	// authStates are the applied auth state and those that the tail makes of it.
	authStates []*auth.State
	// hasQuorum is true if the log has every committed entry.
	hasQuorum bool
}

// newestMeta chooses the replica that Raft would elect. Of two equal ones it avoids a former one.
func newestMeta(survivors []*survivor, warn func(string, ...any)) (*metaGroup, error) {
	g := &metaGroup{}
	var bestIndex, bestTerm uint64
	for _, s := range survivors {
		record, err := meta.ReadRecord(s.DB)
		if record.GetFollow().GetVersion() > g.recordedFollow.GetVersion() {
			g.recordedFollow = record.Follow
		}
		var log *raftlog.Log
		var state *meta.State
		if err == nil {
			log, err = raftlog.Load(s.DB, durable.MetaGroupID)
		}
		if err == nil {
			state, err = meta.Load(s.DB)
		}
		switch {
		case errors.Is(err, raftlog.ErrNotFound):
			continue
		case durable.IsNewer(err):
			return nil, fmt.Errorf("%s: %w", s.Dir, err)
		case err != nil:
			warn("%s: the replica of the meta group cannot be read and is not used: %v", s.Dir, err)
			continue
		}
		g.holders = append(g.holders, s.NodeID)
		index, term := lastPosition(log)
		if order := cmp.Or(cmp.Compare(term, bestTerm), cmp.Compare(index, bestIndex)); order > 0 || order == 0 && g.former {
			applied, _ := log.Applied()
			g.on, g.log, g.state, g.former, bestIndex, bestTerm = s, log, state, meta.Outside(record, applied), index, term
		}
	}
	if g.on == nil {
		return nil, errors.New("no directory has a usable replica of the meta group, which holds users and leases: " +
			"add the directory of a meta voter, or restore a backup")
	}
	return g, nil
}

// replay applies the tail of the log. It stops at a transaction that is void: one that a deposed
// sequencer proposed, and that the ranges have passed without it.
func (g *metaGroup) replay(isVoid func(*placementpb.Transaction) (bool, error)) error {
	g.lastIndex, _ = g.log.Applied()
	g.authStates = []*auth.State{g.state.Auth()}
	errVoid := errors.New("void")
	abandoned := g.log.ReadAbandoned(g.on.DB)
	var confChanges []*raftpb.Entry
	err := eachEntry(g.log, func(e *raftpb.Entry, applied bool) (err error) {
		if e.GetType() != raftpb.EntryNormal {
			if !applied {
				confChanges = append(confChanges, e)
			}
		} else if len(e.GetData()) > 0 {
			cmd, err := meta.DecodeCommand(e.GetData())
			if err != nil {
				return err
			}
			if t := cmp.Or(cmd.GetTransaction(), cmd.GetFollow().GetTransaction()); t != nil && cmd.Epoch == e.GetTerm() {
				if !applied {
					if void, err := isVoid(t); void || err != nil {
						return cmp.Or(err, errVoid)
					}
				}
				g.txns = append(g.txns, t)
				if !applied && abandoned.Covers(e) {
					g.abandoned = append(g.abandoned, t)
				}
			}
			if !applied {
				if _, err := g.state.Apply(e.GetIndex(), e.GetTerm(), cmd); err != nil {
					return err
				}
				if users := g.state.Auth(); users != g.authStates[len(g.authStates)-1] {
					g.authStates = append(g.authStates, users)
				}
			}
		}
		g.lastIndex = max(g.lastIndex, e.GetIndex())
		return nil
	})
	if err != nil && err != errVoid {
		return fmt.Errorf("%s: meta group: %w", g.on.Dir, err)
	}
	g.hasQuorum = err == nil && g.holdsEveryMajority(confChanges)
	return nil
}

// rangeStep is what a transaction writes in one range at one revision.
type rangeStep struct {
	rangeID uint64
	*placementpb.Step
}

// stepsOf returns the steps of decided entries, in order.
func stepsOf(entries ...*placementpb.Decided) (steps []rangeStep) {
	for _, d := range entries {
		if effects := d.GetTxn().GetEffects(); len(effects) > 0 {
			steps = append(steps, rangeStep{d.RangeId, &placementpb.Step{Revision: d.Revision, Effects: effects}})
			continue
		}
		for _, step := range d.GetTxn().GetSteps() {
			steps = append(steps, rangeStep{d.RangeId, step})
		}
	}
	return steps
}

// stepsIn returns the steps of all participants of transactions.
func stepsIn(txns ...*placementpb.Transaction) (steps []rangeStep) {
	for _, t := range txns {
		for _, participant := range t.Participants {
			steps = append(steps, stepsOf(t.Decided(participant))...)
		}
	}
	return steps
}

// manualBoundaries returns the keys at which operators have split ranges.
func (g *metaGroup) manualBoundaries() [][]byte {
	var ranges []*rangepb.RangeDescriptor
	var pinned []uint64
	for _, r := range g.state.Ranges() {
		ranges = append(ranges, r.Desc)
		if r.StartPinned {
			pinned = append(pinned, r.Desc.RangeId)
		}
	}
	return backup.ManualBoundaries(ranges, pinned)
}
