package replica

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/hawser-kv/hawser/range/store"

	"github.com/cockroachdb/pebble/v2"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/range/raftgroup"
	"github.com/hawser-kv/hawser/range/raftlog"
)

// Blank stands for a replica that the others of its range count on and that has not begun
// here: this node has not applied the split that begins it, or never will, because what it
// has of the range on the left came as a snapshot. It votes, and takes a snapshot. When the
// range has begun, the one way or the other, the store loads a Replica in its place.
type Blank struct {
	log    *zap.Logger
	group  *raftgroup.Group
	raft   *raftgroup.Driver
	id     uint64
	reload bool
}

// Begun says that a split has begun the replica whose place a Blank holds. It is an inbox
// item.
type Begun struct{}

// Replaced says that a snapshot was installed for the range, or that its installation
// failed and the rows are as before: the replica begins again from them. It is an inbox
// item.
type Replaced struct {
	// Err says why it failed.
	Err error
}

// Postponed stands in for Replaced at the meta group, which cannot begin again, if a shortage has kept
// its snapshot out of the engine. It is an inbox item.
type Postponed struct {
	Err error
	// Again tries once more, and does not block. Another Postponed or Replaced follows.
	Again func()
}

// NewBlank returns the place of a replica with an id that others know. It returns ErrRemoved for an id
// that the range's tombstone does not allow.
func NewBlank(cfg *Env, rangeID, replicaID uint64) (*Blank, error) {
	tombstone, err := ReadTombstone(cfg.DB, rangeID)
	if err != nil {
		return nil, err
	}
	if !tombstone.Allows(replicaID) {
		return nil, fmt.Errorf("replica %d of range %d: %w", replicaID, rangeID, ErrRemoved)
	}
	log, err := raftlog.LoadBlank(cfg.DB, rangeID)
	if err != nil {
		return nil, fmt.Errorf("replica of range %d: %w", rangeID, err)
	}
	// A split may have begun the replica since the caller looked: then the Blank gives way at once.
	begun := !log.Blank()
	if begun {
		if _, err := Load(cfg.DB, rangeID); errors.Is(err, ErrNoReplica) {
			return nil, fmt.Errorf("%w: range %d has a log but no descriptor", ErrCorrupt, rangeID)
		}
	}
	g, err := cfg.newGroup(log, replicaID, blankMachine{}, nil)
	if err != nil {
		return nil, fmt.Errorf("replica of range %d: %w", rangeID, err)
	}
	return &Blank{
		log:   cfg.Logger.With(zap.Uint64("range", rangeID), zap.Uint64("replica", replicaID)),
		group: g, raft: raftgroup.NewDriver(g, cfg.Carrier), id: replicaID, reload: begun,
	}, nil
}

// Handle takes one item of the inbox.
func (p *Blank) Handle(ev any) {
	switch ev := ev.(type) {
	case *raftpb.Message, raftgroup.Received, raftgroup.Sent:
		if m, ok := ev.(*raftpb.Message); ok && m.GetTo() > p.id {
			p.reload = true // this replica was removed, and the node has a later one
		}
		if err := p.raft.Handle(ev); err != nil {
			p.log.Debug("raft message dropped", zap.Error(err))
		}
	case Begun, Replaced:
		p.reload = true
	case Stop:
		p.reload = true
		ev.Heard(nil)
	case *AskStatus:
		ev.Done(Status{Raft: p.group.Status()}, ErrNoReplica)
	default: // Requests are refused, and the rest is for others that have the range.
		store.Refuse(ev, ErrNoReplica)
	}
}

// Flush gives raft its turn.
func (p *Blank) Flush(b *pebble.Batch, round Round) {
	if p.reload {
		round.Reload()
		return
	}
	err := p.raft.Begin(round)
	if err == nil {
		_, err = p.raft.Advance(b, round)
	}
	if err != nil {
		if !damaged(err) {
			round.FailStore(err)
		}
		round.Fail(err)
	}
}

// Tick lets it forget a leader that is silent, for until then it votes for nobody else. A
// replica without entries never stands for election itself.
func (p *Blank) Tick() {
	_ = p.group.Tick() // the group keeps its fault for the next Flush
}

// WantsTicks is true while it knows of a leader.
func (p *Blank) WantsTicks() bool { return p.group.Leader() != 0 }

// Close ends it.
func (p *Blank) Close(err error) { p.raft.Close(cmp.Or(err, ErrNoReplica)) }

// blankMachine is the state machine of a replica without entries.
type blankMachine struct{}

func (blankMachine) Apply(_ *pebble.Batch, index, _ uint64, _ []byte) error {
	return fmt.Errorf("%w: entry %d for a replica that has not begun", ErrCorrupt, index)
}

func (m blankMachine) ApplyConfChange(_ *pebble.Batch, index, term uint64, _ *raftpb.ConfState, _ []byte) error {
	return m.Apply(nil, index, term, nil)
}

func (blankMachine) AppliedState(dst []byte) []byte { return dst }

func (blankMachine) NeedsCommitted([]byte) bool { return false }
