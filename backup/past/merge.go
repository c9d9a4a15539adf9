package past

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/internal/kube"
	"github.com/hawser-kv/hawser/internal/scratch"
)

// merge fills a plan, in one pass over the keys at several revisions.
type merge struct {
	*Undo
	cursors
	// only is nil unless the plan repairs an earlier one.
	only *repair
	// undeleted has the backups' versions from before their deletion began, by the revision up to which they were sought.
	undeleted map[int64]*keyCursor
	// earlier has the keys at To, beforeDeletion those before a namespace's deletion, and mistake those at Until.
	earlier, beforeDeletion, mistake, present *keyCursor
	// deletedLater has the keys that were deleted after Until, or in a repair since the first plan.
	deletedLater *keyCursor
	// deletedEarly has the keys that were deleted between To and a namespace's deletion.
	deletedEarly *keyCursor
	// edited has the changes between To and Until, if only some of them are undone.
	edited *cursor[edits]
	// puts has the versions among which lastVersion looks. It is nil until an object comes back.
	puts *cursor[judged]
	// held has the steps that wait for the screens of their API servers.
	held *scratch.Sorter
}

// keyStates are one key in the cursors of a merge. Each is nil if the cursor lacks the key.
type keyStates struct {
	key                                       []byte
	earlier, beforeDeletion, mistake, present *mvccpb.KeyValue
	edits                                     *edits
	// deletedLater shows a later write that has left no version: the key was put, and deleted again.
	deletedLater bool
	deletedEarly bool
}

// run adds a step for each key that needs one.
func (m *merge) run(ctx context.Context) error {
	defer m.close()
	if err := m.open(ctx); err != nil {
		return err
	}
	for from := []byte(nil); ; from = append(from, 0) {
		var key []byte
		for _, next := range [...][]byte{keyFrom(m.earlier, from), keyFrom(m.beforeDeletion, from), keyFrom(m.edited, from), keyFrom(m.mistake, from), keyFrom(m.deletedEarly, from)} {
			if next != nil && (key == nil || bytes.Compare(next, key) < 0) {
				key = next
			}
		}
		if m.err != nil {
			return m.err
		} else if key == nil {
			return m.addHeld(ctx)
		}
		from = append(from[:0], key...)
		k := keyStates{
			key: from, earlier: seek(m.earlier, from), beforeDeletion: seek(m.beforeDeletion, from), edits: seek(m.edited, from),
			mistake: seek(m.mistake, from), present: seek(m.present, from),
			deletedLater: seek(m.deletedLater, from) != nil, deletedEarly: seek(m.deletedEarly, from) != nil,
		}
		if m.err != nil {
			return m.err
		}
		if err := m.add(ctx, &k); err != nil {
			return err
		}
	}
}

// until returns the revision of the mistake's end, which for a repair is the present.
func (m *merge) until() int64 {
	if m.only != nil {
		return m.s.Revision()
	}
	return m.opts.Until
}

// open starts the cursors. They read only the changed keys if these are few, and otherwise all.
func (m *merge) open(ctx context.Context) error {
	s, opts, until := m.s, m.opts, m.until()
	changed, few, err := s.changedIfFew(ctx, opts.To, until)
	if err != nil {
		return err
	}
	scanned := &meter{progress: s.cfg.Progress, stage: comparing, least: minMeteredKeys}
	keysAt := func(revision int64, checkReaders bool) *keyCursor {
		if few {
			return newCursor(&m.cursors, s.stateOf(ctx, changed, revision))
		}
		return newCursor(&m.cursors, s.state(ctx, revision, scanned, checkReaders))
	}
	began := opts.Deletion.Began
	if began != 0 {
		m.beforeDeletion = keysAt(began-1, !opts.AllowExposedKeys)
	}
	if m.err == nil && (began == 0 || opts.To < began-1) {
		m.earlier = keysAt(opts.To, !opts.AllowExposedKeys)
		if began != 0 && errors.Is(m.err, ErrNotKept) {
			s.cfg.Warn(fmt.Sprintf("The history is kept only from %s on, so objects that were deleted before the namespace do not come back.", s.Describe(min(s.cluster.OldestState, began-1))))
			m.err = nil
		} else if began != 0 && m.only == nil {
			m.deletedEarly = newCursor(&m.cursors, s.deleted(ctx, opts.To, began-1))
		}
	}
	m.edited = m.openEdits(ctx)
	m.mistake = keysAt(until, false)
	m.present = m.mistake
	if until < s.Revision() {
		m.present = keysAt(s.Revision(), false)
		m.deletedLater = newCursor(&m.cursors, s.deleted(ctx, until, s.Revision()))
	} else if m.only != nil {
		m.deletedLater = newCursor(&m.cursors, s.deleted(ctx, m.only.after, until))
	}
	return m.err
}

// openEdits reads the changes, if the states at To and Until do not say what to go back to.
func (m *merge) openEdits(ctx context.Context) *cursor[edits] {
	opts := m.opts
	window := ChangesOptions{After: opts.To, UpTo: opts.Until}
	switch {
	case opts.Selective:
		return newCursor(&m.cursors, m.s.edits(ctx, window, func(c *Change) Verdict {
			if opts.DeletedOnly && !c.IsDeletion() {
				return Good
			}
			return opts.Judge(c)
		}))
	case opts.DeletedOnly && opts.Deletion.Began == 0:
		// A key that was put in the last revision is not absent.
		window.UpTo, window.putsOnly = opts.Until-1, true
		return newCursor(&m.cursors, m.s.edits(ctx, window, func(*Change) Verdict { return Good }))
	}
	return nil
}

// sameContent ignores the revisions, which an undo cannot bring back.
func sameContent(a, b *mvccpb.KeyValue) bool {
	return (a == nil) == (b == nil) && a.GetLease() == b.GetLease() && bytes.Equal(a.GetValue(), b.GetValue())
}

// isGone reports whether a key is absent, or a Kubernetes object that is being deleted.
func isGone(kv *mvccpb.KeyValue) bool { return kv == nil || kube.IsBeingDeleted(kv.Value) }

// wasWrittenLater reports whether the key was written after Until. What Kubernetes does by itself does not count: an
// object's status and bindings, the rest of its deletion, and if the undo resumes, a stand-in for the target.
// server is nil for a plain key.
func (k *keyStates) wasWrittenLater(server *apiServer, target *mvccpb.KeyValue, resumes bool) bool {
	switch {
	case !k.deletedLater && k.present.GetCreateRevision() == k.mistake.GetCreateRevision() && k.present.GetVersion() == k.mistake.GetVersion():
		return false
	case k.mistake != nil && isGone(k.mistake) && isGone(k.present):
		return false
	case resumes && isGone(k.mistake) && kube.IsStandIn(k.present.GetValue(), target.GetValue()):
		return false
	}
	return !isUnchanged(server, k.key, k.mistake.GetValue(), k.present.GetValue())
}

// add plans the step of one key, if it needs one.
func (m *merge) add(ctx context.Context, k *keyStates) error {
	isRepair := m.only != nil
	switch {
	case isRepair && !m.only.covers(k), !isRepair && m.opts.DeletedOnly && !isGone(k.mistake):
		return nil
	case m.opts.Selective && k.edits != nil && k.edits.since == Good && k.edits.anyMistaken:
		return m.Add(online.Step{Action: online.WrittenLater, Key: k.key}, nil)
	case m.opts.Selective && (k.edits == nil || k.edits.since == Good):
		return nil
	}
	target, kept, err := m.targetOf(ctx, k)
	switch {
	case err != nil:
		return err
	case !kept:
		return m.Add(online.Step{Action: online.NotKept, Key: k.key}, nil)
	case sameContent(target, k.mistake) || sameContent(target, k.present) || target == nil && (m.opts.DeletedOnly || isRepair):
		return nil
	}
	server, err := m.serverOf(ctx, k.key, k.present.GetValue())
	if server == nil && err == nil {
		server, err = m.serverOf(ctx, k.key, target.GetValue())
	}
	if err != nil {
		return err
	}
	step := online.Step{Key: k.key, Value: target.GetValue(), Lease: target.GetLease(), Seen: k.present.GetModRevision()}
	leaseLasts := step.Lease == 0
	if !leaseLasts {
		if leaseLasts, err = m.leases.Usable(ctx, step.Lease); err != nil {
			return err
		}
	}
	switch isUnknown := k.edits != nil && k.edits.since == Unknown; {
	case !isRepair && k.wasWrittenLater(server, target, m.opts.Resumes):
		step.Action = online.WrittenLater
	case isUnknown && k.mistake == nil && !leaseLasts: // No user has a part in an expiry.
		return nil
	case isUnknown:
		step.Action = online.UnknownAuthor
	case !leaseLasts:
		step.Action = online.LeaseEnded
	case target == nil:
		step.Action = online.ActionDelete
	case k.present == nil:
		step.Action = online.ActionCreate
		if m.opts.DeletedOnly && k.earlier == nil && k.beforeDeletion == nil {
			m.CreatedLater++
		}
	default:
		step.Action = online.ActionChange
	}
	if server != nil && step.Action.Writes() {
		return m.addObject(ctx, server, k, target)
	}
	return m.Add(step, k.present.GetValue())
}

// targetOf returns what a key goes back to, which is nil for its absence. A Kubernetes object goes back to before its
// deletion began, and kept is false if that version is lost.
func (m *merge) targetOf(ctx context.Context, k *keyStates) (target *mvccpb.KeyValue, kept bool, err error) {
	target, upTo, began := k.earlier, m.opts.To, m.opts.Deletion.Began
	switch {
	case k.edits != nil && k.edits.hasGood:
		return k.edits.good, true, nil
	case k.beforeDeletion != nil:
		target, upTo = k.beforeDeletion, began-1
	case began != 0 && (target != nil || k.deletedEarly): // It was deleted before the namespace, with its last value.
		last, err := m.findUndeleted(ctx, k.key, began-1)
		if err != nil || last != nil && (target != nil || m.opts.DeletedOnly) {
			return last, true, err
		}
		if isLasting(last) {
			if m.Passing++; m.Passing == 1 {
				m.FirstPassing = bytes.Clone(k.key)
			}
		}
	}
	if target == nil || !isGone(target) || began == 0 && sameContent(target, k.mistake) {
		return target, true, nil
	}
	target, err = m.findUndeleted(ctx, k.key, upTo)
	return target, target != nil, err
}
