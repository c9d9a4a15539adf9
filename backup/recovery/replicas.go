package recovery

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/hawser-kv/hawser/internal/deposit"
	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/raftlog"
	"github.com/hawser-kv/hawser/range/replica"
)

// Survivor is the engine of a stopped node, or a frozen view of a running node's.
type Survivor struct {
	// Dir names it in the plan.
	Dir               string
	ClusterID, NodeID uint64
	DB                pebble.Reader
}

// survivor adds what was read from the engine.
type survivor struct {
	Survivor
	replicas []*heldReplica
	// pending are the span deletions that are applied but have no tombstones yet.
	pending   changes
	forgotten int64
	// cut is the revision of marks, or 0.
	cut      int64
	marks    []mark
	earlier  map[uint64][]earlierMark
	authMark authMark
	// partialIndex is true if the revision index may lack any revision.
	partialIndex bool
	// lacksReplicas is true if some were too damaged to be listed in replicas.
	lacksReplicas bool
	// skipped says how far those had got, if their applied state can be read.
	skipped []stage
}

// heldReplica is a replica with its whole log taken as committed. The commit index is not stored, so
// any entry may have been acknowledged.
type heldReplica struct {
	on *survivor
	// applied is the descriptor of the data in the engine.
	applied *rangepb.RangeDescriptor
	// appliedResolved is what that data has resolved.
	appliedResolved int64
	// stages has the applied descriptor, and one more for each change of the span in the tail.
	stages []stage
	// tail has the effects of the unapplied entries.
	tail changes
	// deposits are the stored ones, and those of the unapplied entries. None is ever removed.
	deposits deposit.Set
	// writes and txns are the revisions in the retained log, applied or not.
	writes   []loggedWrite
	txns     []loggedTxn
	lastTerm uint64
	// abandoned are the revisions of the writes that this replica proposed, and gave up unanswered.
	abandoned []int64
	// loggedFrom is a revision above which writes and txns have every change of the applied span, or 0.
	loggedFrom int64
	// doubtfulFrom is the revision after those that precede an unapplied registration in the last term, or 0.
	// A registration appends decided entries and then a Resolve. Unless that commits, a later leader may
	// have written below them (R3).
	doubtfulFrom int64
	// decidedFrom is the same for the unapplied decided entries at the end of the log.
	decidedFrom int64
	// changesReplicas is true if the tail changes the replicas.
	changesReplicas bool
	// unreadable is true once a read of the versions has failed.
	unreadable bool
}

// stage says that a replica has every change of a span up to a revision.
type stage struct {
	desc     *rangepb.RangeDescriptor
	resolved int64
}

// loggedWrite is a single-range write, with a span that covers its keys.
type loggedWrite struct {
	revision int64
	span     rangepb.Span
}

// loggedTxn is a range's part of a multi-range transaction.
type loggedTxn struct {
	revision  int64
	metaIndex uint64
}

// readSurvivor skips what is damaged, with a warning.
func readSurvivor(from Survivor, warn func(string, ...any)) (s *survivor, err error) {
	s = &survivor{Survivor: from}
	ids, listErr := replica.List(s.DB)
	deletions, pendingErr := mvcc.PendingDeletionsIn(s.DB)
	s.forgotten, err = mvcc.ForgottenIn(s.DB)
	if err = cmp.Or(listErr, pendingErr, err); isDamage(err) {
		warn("%s is damaged, and its ranges are not used: %v", s.Dir, err)
		return s, nil
	} else if err != nil {
		return nil, fmt.Errorf("%s: %w", s.Dir, err)
	}
	s.pending.spans = deletions
	if err := mvcc.CheckIndexComplete(s.DB); isDamage(err) {
		s.partialIndex = true
		warn("%s: the revision index is incomplete, so the recovery may end at an earlier revision; to complete it, "+
			"start that node as usual until it logs 'rebuilt the revision index': %v", s.Dir, err)
	} else if err != nil {
		return nil, fmt.Errorf("%s: %w", s.Dir, err)
	}
	if s.cut, s.marks, err = readMarks(s.DB); err != nil {
		warn("%s: %v", s.Dir, err)
	}
	if s.earlier, err = readEarlier(s.DB); err != nil {
		warn("%s: %v", s.Dir, err)
	}
	if s.authMark, err = readAuthMark(s.DB); err != nil {
		warn("%s: %v", s.Dir, err)
	}
	for _, id := range ids {
		switch r, err := s.readReplica(id); {
		case err == nil:
			s.replicas = append(s.replicas, r)
		case isDamage(err):
			s.lacksReplicas = true
			if saved, err := replica.Load(s.DB, id); err == nil {
				s.skipped = append(s.skipped, stage{saved.Descriptor, saved.Resolved})
			}
			warn("%s: the replica of range %d is damaged and is not used: %v", s.Dir, id, err)
		default:
			return nil, fmt.Errorf("%s: %w", s.Dir, err)
		}
	}
	return s, nil
}

func isDamage(err error) bool {
	return !durable.IsNewer(err) && (pebble.IsCorruptionError(err) || engine.IsDamage(err) ||
		errors.Is(err, replica.ErrCorrupt) || errors.Is(err, mvcc.ErrCorruptEffects) ||
		errors.Is(err, deposit.ErrMalformed) || errors.Is(err, deposit.ErrMissing))
}

// readReplica loads a replica's applied state and its whole retained log.
func (s *survivor) readReplica(id uint64) (*heldReplica, error) {
	saved, err := replica.Load(s.DB, id)
	if err == nil {
		err = replica.CheckCorruptMark(s.DB, saved.Descriptor, s.NodeID)
	}
	if err != nil {
		return nil, err
	}
	r := &heldReplica{on: s, applied: saved.Descriptor, stages: []stage{{desc: saved.Descriptor, resolved: saved.Resolved}}}
	r.appliedResolved = saved.Resolved
	if r.deposits, err = deposit.Load(s.DB, id); err != nil {
		return nil, err
	}
	log, err := raftlog.Load(s.DB, id)
	if err != nil {
		return nil, err
	}
	_, r.lastTerm = lastPosition(log)
	abandoned := log.ReadAbandoned(s.DB)
	var term uint64
	err = eachEntry(log, func(e *raftpb.Entry, applied bool) error {
		if e.GetTerm() != term { // a later leader has accepted the log so far
			term, r.doubtfulFrom, r.decidedFrom = e.GetTerm(), 0, 0
		}
		if e.GetType() != raftpb.EntryNormal {
			r.changesReplicas = r.changesReplicas || !applied
			return nil
		}
		commands, err := replica.DecodeEntry(e.GetTerm(), e.GetData())
		earlier := len(r.writes)
		for i := 0; i < len(commands) && err == nil; i++ {
			err = r.take(&commands[i], applied)
		}
		if !applied && abandoned.Covers(e) {
			for _, w := range r.writes[earlier:] {
				r.abandoned = append(r.abandoned, w.revision)
			}
		}
		return err
	})
	r.tail.sort()
	return r, err
}

// take follows apply: it skips a command of another epoch or of an earlier revision.
func (r *heldReplica) take(c *replica.LoggedCommand, applied bool) error {
	if c.Deposit != nil {
		d, err := deposit.Decode(c.Deposit)
		if err == nil && !applied {
			r.deposits.Add(d)
		}
		return err
	}
	now := &r.stages[len(r.stages)-1]
	if !applied && (c.Epoch != now.desc.Epoch || c.Revision < now.resolved) {
		return nil
	}
	switch {
	case c.Effects == nil:
	case c.MetaIndex == 0:
		effects, err := mvcc.DecodeEffects(c.Effects)
		if err != nil {
			return err
		}
		r.writes = append(r.writes, loggedWrite{c.Revision, spanOf(effects...)})
	default:
		r.txns = append(r.txns, loggedTxn{c.Revision, c.MetaIndex})
	}
	if applied {
		if r.loggedFrom == 0 && c.Epoch == r.applied.Epoch {
			r.loggedFrom = c.Revision
		}
		return nil
	}
	r.doubt(c, now.resolved)
	now.resolved = c.Revision
	if c.Becomes != nil {
		r.stages = append(r.stages, stage{c.Becomes, c.Revision})
	}
	if c.Effects == nil {
		return nil
	}
	if !deposit.IsReference(c.Effects) {
		return r.tail.add(c.Revision, c.Effects)
	}
	d, err := r.deposits.Resolve(c.Effects)
	if err != nil {
		return err
	}
	return r.tail.add(c.Revision, d.Effects)
}

// doubt updates doubtfulFrom and decidedFrom for an unapplied command that follows the given revision.
func (r *heldReplica) doubt(c *replica.LoggedCommand, resolved int64) {
	switch {
	case c.Effects == nil && c.Becomes == nil:
		r.doubtfulFrom = cmp.Or(r.doubtfulFrom, r.decidedFrom, resolved+1)
	case c.Effects != nil && c.MetaIndex == 0:
		r.decidedFrom = 0 // A registration has no write before its Resolve.
	default:
		r.decidedFrom = cmp.Or(r.decidedFrom, resolved+1)
	}
}

// unchangedSince returns the lowest revision at which the log shows a span to be as it is at the given one.
func (r *heldReplica) unchangedSince(span rangepb.Span, revision int64) int64 {
	if r.loggedFrom == 0 || r.loggedFrom > revision || !r.applied.Span().Covers(span) {
		return revision
	}
	since := r.loggedFrom
	for _, w := range r.writes {
		if w.revision <= revision {
			since = max(since, w.revision)
		}
	}
	for _, t := range r.txns {
		if t.revision <= revision {
			since = max(since, t.revision)
		}
	}
	return since
}

// damaged returns how far each replica had got that cannot be used.
func (s *survivor) damaged() []stage {
	stages := slices.Clone(s.skipped)
	for _, r := range s.replicas {
		if r.unreadable {
			stages = append(stages, r.stages[len(r.stages)-1])
		}
	}
	return stages
}

// isVoterOf reports whether this replica is one of the voters of d.
func (r *heldReplica) isVoterOf(d *rangepb.RangeDescriptor) bool {
	voters, _ := d.ReplicaIDs()
	return slices.ContainsFunc(r.applied.Replicas, func(x *rangepb.Replica) bool {
		return x.NodeId == r.on.NodeID && slices.Contains(voters, x.ReplicaId)
	})
}

func lastPosition(log *raftlog.Log) (index, term uint64) {
	index, _ = log.LastIndex() // Neither call can fail on a loaded log.
	term, _ = log.Term(index)
	return index, term
}

// eachEntry visits the retained log in order.
func eachEntry(log *raftlog.Log, visit func(e *raftpb.Entry, applied bool) error) error {
	const chunkBytes = 4 << 20
	next, _ := log.FirstIndex()
	last, _ := lastPosition(log)
	applied, _ := log.Applied()
	for next <= last {
		entries, err := log.Entries(next, last+1, chunkBytes)
		if err != nil {
			return err
		}
		for _, e := range entries {
			if err := visit(e, next <= applied); err != nil {
				return err
			}
			next++
		}
	}
	return nil
}
