package follow

import (
	"cmp"
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/follow/errkind"
	"github.com/hawser-kv/hawser/follow/load"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proxy/standby"
)

// This file notices that a source was restored, although it has kept its cluster ID. A load would otherwise take the
// keys that the source has lost for deleted ones.

// ErrRestored ends a session, so that the next one compares the whole copy.
var ErrRestored = errors.New("the source was restored since this follower last saw it")

// Marks are what a restore changes in a source, as of one moment.
type Marks struct {
	// LeastSurplus and MostSurplus bound etcd's Raft index minus its revision, if HasLog is set. An entry makes at most one
	// revision, so the surplus never falls within one history. A restore begins a new log, and a bump adds revisions
	// without entries.
	HasLog                    bool
	LeastSurplus, MostSurplus int64
	// Incarnation is nil unless the source is a Hawser that reports one.
	Incarnation *uint64
}

// sourceMarks returns none for etcd's gRPC proxy, which mixes the answers of members.
func sourceMarks(t *background.Task, source Source, id standby.SourceIdentity) (Marks, error) {
	if id.Proxy {
		return Marks{}, nil
	}
	marks, err := source.Marks(t)
	if err != nil {
		return Marks{}, fmt.Errorf("ask whether the source was restored: %w", err)
	}
	return marks, nil
}

// restoredSince reports whether the source was restored after it had the earlier marks, which may be nil.
func (m Marks) restoredSince(earlier *adminpb.FollowMarks) bool {
	if earlier == nil {
		return false
	}
	logFell := m.HasLog && earlier.LogSurplus != nil && m.MostSurplus < *earlier.LogSurplus
	return logFell || m.Incarnation != nil && earlier.Incarnation != 0 && *m.Incarnation != earlier.Incarnation
}

// after returns what to record. earlier is the record of the same history, or nil.
func (m Marks) after(earlier *adminpb.FollowMarks) *adminpb.FollowMarks {
	next := proto.CloneOf(cmp.Or(earlier, new(adminpb.FollowMarks)))
	if m.HasLog && (next.LogSurplus == nil || m.LeastSurplus > *next.LogSurplus) {
		next.LogSurplus = &m.LeastSurplus
	}
	if m.Incarnation != nil {
		next.Incarnation = *m.Incarnation
	}
	return next
}

// noteRestore records that the source has begun a history with these marks. No earlier consent covers that.
func (d *Draft) noteRestore(m Marks) {
	d.Record.Diverged, d.Record.Discard, d.Record.Marks = true, false, m.after(nil)
}

// checkMarks returns ErrRestored once it has recorded a restore of the source. Its calls must not overlap.
func (s *Session) checkMarks(t *background.Task) error {
	now, err := sourceMarks(t, s.source, s.identity)
	if err != nil {
		return err
	}
	if earlier := s.marks.Load(); !now.restoredSince(earlier) {
		s.marks.Store(now.after(earlier))
		return nil
	}
	if err := s.update(t, func(d *Draft) error {
		d.noteRestore(now)
		return nil
	}); err != nil {
		return err
	}
	s.marks.Store(now.after(nil))
	return ErrRestored
}

// lineageOf says how far a load may trust that a snapshot continues the copy.
func (s *Session) lineageOf(snapshot *load.Snapshot) (load.Lineage, error) {
	// An interrupted load has judged the bumps of its own snapshot.
	judged := max(s.writer.Revision(), s.first.State.IncompleteUntil)
	switch {
	case s.record.Discard:
		return load.Accepted, nil
	case s.record.Diverged:
		return load.Restored, nil
	case s.identity.Hawser || judged == EmptyRevision || snapshot.Compacted <= judged:
		return load.Unsuspected, nil
	}
	bump, err := snapshot.LastBump()
	if bump > judged {
		return load.Restored, err
	}
	return load.Unsuspected, err
}

// Resume prepares the record of a start that keeps its source, and returns the risk of a load from a restored one.
// advice says how to keep the copy.
func (c *Candidate) Resume(t *background.Task, d *Draft, advice string) ([]risk.Risk, error) {
	record := d.Record
	if c.marks.restoredSince(RecordOf(c.Before.State).Marks) { // A later report may have marks from after these.
		d.noteRestore(c.marks)
	}
	if c.Request.Discard {
		record.Diverged, record.Discard, record.Loaded, record.KeysAtRisk = false, true, false, 0
	}
	if !record.Diverged || d.Revision <= EmptyRevision {
		return nil, nil
	}
	record.Loaded = false
	// While the source has the copy's revision, a load can compare the two.
	compacted, err := c.Source.Compacted(t, 0)
	if err != nil {
		return nil, errkind.Refuse("read the source's compacted revision: %v", err)
	}
	if compacted <= d.Revision {
		return nil, nil
	}
	if isContradicted(record) {
		return nil, errkind.Refuse("following has halted: %s", record.Halted)
	}
	keys := "the keys of this copy that the source has lost"
	if record.KeysAtRisk > 0 {
		keys = risk.Amount(record.KeysAtRisk, "key") + " of this copy"
	}
	return []risk.Risk{risk.New(risk.Discard, false, "the source was restored or replaced, and has no history of this copy's revision %d, "+
		"so a load would delete or overwrite %s; %s", d.Revision, keys, advice)}, nil
}
