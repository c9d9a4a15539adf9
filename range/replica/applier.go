package replica

import (
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/capacity/shortage"
	"github.com/hawser-kv/hawser/internal/deposit"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/raftgroup"
)

// applier applies the committed entries of a range's log. It is the state machine
// of the range's Raft group (raftgroup.Machine), and a function of the state and
// the entries alone: it does not know whether this replica leads, nor what any
// leader waits for. What it did it says in an outcome.
type applier struct {
	nodeID uint64
	db     *pebble.DB
	mvcc   *mvcc.Store
	merges Merges
	log    *zap.Logger
	work   work
	// own is what this replica has proposed as the leader, or nil. It only spares the decoding of values.
	own *proposals

	// staged is the state with everything that was applied into engine batches,
	// committed or not; visible is the state that readers see.
	staged, visible appliedState
	// deposits are those of the staged state.
	deposits deposit.Set
	// outcome gathers what the entries since the last takeOutcome did.
	outcome outcome
	// commands is scratch for Apply, and row for AppliedState.
	commands []command
	row      rangepb.RangeState
}

// newApplier returns the applier of a range whose rows say saved; term is that of
// the last entry applied.
func newApplier(cfg *Env, log *zap.Logger, saved Saved, term uint64) *applier {
	state := appliedState{desc: saved.Descriptor, resolved: saved.Resolved, clipped: saved.Clipped, term: term}
	return &applier{
		nodeID: cfg.NodeID, db: cfg.DB, mvcc: cfg.MVCC, merges: cfg.Merges,
		log: log, staged: state, visible: state,
		work: work{worker: cfg.Worker, rangeID: saved.Descriptor.RangeId},
	}
}

// String says which range it is and what readers see of it.
func (a *applier) String() string {
	d := a.visible.desc
	return fmt.Sprintf("r%d:{%q-%q} epoch=%d resolved=%d", d.RangeId, d.Start, d.End, d.Epoch, a.visible.resolved)
}

// Apply implements raftgroup.Machine: it stages the effects of one committed
// entry. An error is damage (ErrCorrupt), which stops the replica, or a shortage, after which
// nothing has changed.
func (a *applier) Apply(b *pebble.Batch, index, term uint64, data []byte) error {
	if err := a.applyEntry(b, index, term, data); err != nil {
		return err
	}
	a.staged.term = term
	a.outcome.state = a.staged
	return nil
}

func (a *applier) applyEntry(b *pebble.Batch, index, term uint64, data []byte) error {
	if len(data) == 0 {
		return nil // a leader's first entry
	}
	e, err := openEntry(data)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	if e.term != term {
		// It was evaluated in another term, so it has no effect, on every replica (R0).
		return nil
	}
	done := appliedEntry{term: e.term, seq: e.seq}
	if e.epoch != a.staged.desc.Epoch {
		done.refusedWhole = fmt.Sprintf("entry %d names epoch %d, applied is %d", index, e.epoch, a.staged.desc.Epoch)
		a.logRefusal(done.refusedWhole)
		a.outcome.entries = append(a.outcome.entries, done)
		return nil
	}
	// The whole entry is decoded before anything is staged, so that a damaged one has no
	// effects at all.
	commands := a.commands[:0]
	for {
		c, ok, err := e.next()
		if ok && (c.kind == commandWrite || c.kind == commandTxn) {
			err = a.decodeEffects(&c, term)
		}
		if err != nil {
			return fmt.Errorf("%w: entry %d: %w", ErrCorrupt, index, err)
		}
		if !ok {
			break
		}
		commands = append(commands, c)
	}
	a.commands = commands
	done.commands = len(commands)
	a.outcome.events = slices.Grow(a.outcome.events, len(commands)) // Most commands have one event.
	for i := range commands {
		why, err := a.applyCommand(b, &commands[i])
		if i == 0 && errors.Is(err, raftgroup.ErrBlocked) {
			return err
		}
		if i > 0 && shortage.Is(err) {
			// Only logs of before have such an entry: what reads is proposed alone (reads).
			return fmt.Errorf("entry %d: a shortage after %d of its commands: %v", index, i, err)
		}
		if errors.Is(err, raftgroup.ErrBlocked) {
			return fmt.Errorf("%w: entry %d: a merge after %d other commands", ErrCorrupt, index, i)
		}
		if err != nil {
			return shortage.OrDamage(ErrCorrupt, fmt.Errorf("entry %d: %w", index, err))
		}
		if why != "" {
			a.logRefusal(why)
			done.refused = append(done.refused, refusal{command: i, why: why})
		}
	}
	clear(commands)
	a.outcome.entries = append(a.outcome.entries, done)
	return nil
}

// NeedsCommitted implements raftgroup.Machine: the deletion of a span counts, in the
// engine, what it ends.
func (a *applier) NeedsCommitted(data []byte) bool {
	e, err := openEntry(data)
	for ok := err == nil; ok; {
		var c command
		if c, ok, _ = e.next(); ok && mvcc.MayHaveSpan(c.effects) {
			return true
		}
	}
	return false // Apply finds what is wrong with it
}

// AppliedState implements raftgroup.Machine.
func (a *applier) AppliedState(dst []byte) []byte {
	a.row.Format, a.row.Resolved = rangeStateFormat, a.staged.resolved
	return appendMessage(dst, &a.row)
}

// takeOutcome returns what the entries since the last call did. It counts as visible
// when committed is called with it.
func (a *applier) takeOutcome() outcome {
	o := a.outcome
	a.outcome = outcome{}
	return o
}

// committed says that the batch of an outcome is visible. It must be called before
// readers hear of the outcome.
func (a *applier) committed(o *outcome) error {
	a.visible = o.state
	a.releaseBoundaries(o)
	for i := range o.began {
		// A shortage only leaves the counts at the boundary distrusted.
		if err := a.ensureBoundaries(o.began[i].Descriptor); err != nil && !shortage.Is(err) {
			return err
		}
	}
	return nil
}

// reads says whether a command is one for which the engine is read when it is applied: that
// may meet a shortage, and then it must be as if nothing of its entry had been applied.
func reads(kind commandKind, effects []mvcc.Effect) bool {
	return kind == commandSplit || kind == commandMerge || slices.ContainsFunc(effects, func(e mvcc.Effect) bool { return e.IsSpan() })
}

// applyCommand applies one command, or says why it refuses it, as every replica does. A clipped
// replica skips the keys that it has given up. After a shortage nothing has changed.
func (a *applier) applyCommand(b *pebble.Batch, c *command) (refused string, err error) {
	switch c.kind {
	case commandDeposit:
		return "", a.addDeposit(b, c.deposit)
	case commandDiscard:
		return "", a.endDeposit(b, c.deposit.Owner)
	}
	writes := c.kind == commandWrite || c.kind == commandTxn
	if c.revision < a.staged.resolved || writes && c.revision == a.staged.resolved {
		return fmt.Sprintf("%s at %d, resolved is %d (I1)", c.kind, c.revision, a.staged.resolved), nil
	}
	span := a.staged.desc.Span()
	if a.staged.clipped {
		if c.decoded, err = clipEffects(a.mvcc.Latest(), c.decoded, span.End); err != nil {
			return "", err
		}
	}
	for i := range c.decoded {
		if c.decoded[i].CreateRevision > c.revision {
			return "", fmt.Errorf("%s at %d: key %q was created at %d", c.kind, c.revision, c.decoded[i].Key, c.decoded[i].CreateRevision)
		}
		if c.decoded[i].Prior.Revision >= c.revision {
			return "", fmt.Errorf("%s at %d: key %q was changed before at %d", c.kind, c.revision, c.decoded[i].Key, c.decoded[i].Prior.Revision)
		}
		if !holdsEffect(span, &c.decoded[i]) {
			return fmt.Sprintf("%s at %d: key %q is outside the span", c.kind, c.revision, c.decoded[i].Key), nil
		}
	}
	switch c.kind {
	case commandWrite, commandTxn:
		if err := a.mvcc.Apply(b, c.revision, c.decoded); err != nil {
			return "", err
		}
		if deposit.IsReference(c.effects) {
			if err := a.endDeposit(b, c.deposit.Owner); err != nil {
				return "", err
			}
		}
		a.outcome.events = slices.Grow(a.outcome.events, len(c.decoded))
		for i := range c.decoded {
			a.outcome.events = append(a.outcome.events, mvcc.EventOf(c.decoded[i], c.revision))
		}
	case commandSplit:
		if err := a.applySplit(b, c); err != nil {
			return "", err
		}
	case commandMerge:
		if err := a.applyMerge(b, c.merge); err != nil {
			return "", err
		}
	}
	a.staged.resolved = c.revision
	return "", nil
}

// holdsEffect reports that all keys of an effect lie in a span.
func holdsEffect(s rangepb.Span, e *mvcc.Effect) bool {
	return s.Contains(e.Key) && (!e.IsSpan() || s.Covers(rangepb.Span{Start: e.Key, End: e.End}))
}

// logRefusal is loud: a leader knows its log, so it never proposes what is refused.
func (a *applier) logRefusal(why string) {
	a.log.Error("command rejected at apply: "+why, zap.Stringer("state", a))
}
