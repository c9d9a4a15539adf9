package raftgroup

import (
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/capacity/shortage"
)

// applyHeld applies what raft has asked for, up to an entry that must wait for the
// commit of those before it, or for the end of a shortage. It reports whether raft has
// more then. Before a snapshot it stops at the first configuration change.
func (g *Group) applyHeld(b *pebble.Batch, w *Work) (again bool, err error) {
	for len(g.held) > 0 && !g.short {
		m := g.held[0]
		entries := m.GetEntries()[g.heldDone:]
		usable := entries
		if g.restoring != nil {
			if i := slices.IndexFunc(entries, isConfChange); i == 0 {
				g.skipHeld()
				break
			} else if i > 0 {
				usable = entries[:i]
			}
		}
		n, err := g.settled(b, usable, w)
		if err != nil {
			return false, err
		}
		if n > 0 {
			var confChanged bool
			if n, confChanged, err = g.apply(b, entries[:n]); err != nil {
				return false, err
			}
			w.Applied = w.Applied || n > 0
			g.uncommitted = g.uncommitted || n > 0
			w.NeedsSync = w.NeedsSync || confChanged
			g.heldDone += n
			g.reportApplied(entries[:n])
			// After that raft has more only if it held entries back, or if what was
			// applied makes it leave a joint configuration.
			again = again || confChanged || g.autoLeave
		}
		if n < len(usable) {
			return again, nil // BatchCommitted, Durable or Tick goes on
		}
		if n < len(entries) {
			continue
		}
		g.held, g.heldDone = slices.Delete(g.held, 0, 1), 0
		again = again || entries[n-1].GetIndex() < g.committed
	}
	return again, nil
}

func isConfChange(e *raftpb.Entry) bool { return e.GetType() != raftpb.EntryNormal }

// skipHeld leaves the waiting entries to the snapshot that covers them. raft already has the
// snapshot's configuration, so an older change would produce one that never existed.
func (g *Group) skipHeld() {
	for ; len(g.held) > 0; g.held, g.heldDone = g.held[1:], 0 {
		g.acknowledge(g.held[0].GetEntries()[g.heldDone:])
	}
}

// reportApplied tells raft that entries are applied, even if the rest of their page still waits:
// raft drops a configuration change until it knows that the previous one is applied. Effects need
// not be durable first, because the synced log replays them.
func (g *Group) reportApplied(entries []*raftpb.Entry) {
	if len(entries) == 0 {
		return
	}
	g.acknowledge(entries)
	g.log.Release(entries[len(entries)-1].GetIndex(), g.cut.keepTail(!g.soleVoter && g.state == raft.StateLeader))
}

// acknowledge tells raft that it need not wait for these entries of the first held page.
func (g *Group) acknowledge(entries []*raftpb.Entry) {
	for _, r := range g.held[0].GetResponses() {
		r.Entries = entries // raft keeps no reference to its response
		g.mustStep(r)
	}
}

// settled returns how many of the entries can be applied now. The machine may wait for the
// commit of what comes before some of them. A change of the configuration waits until
// it is durable here that it is committed: raft acts on it from when it is applied,
// and a replica that acted on it never returns to the configuration of before.
func (g *Group) settled(b *pebble.Batch, entries []*raftpb.Entry, w *Work) (int, error) {
	for i, e := range entries {
		if e.GetType() == raftpb.EntryNormal {
			if (i > 0 || g.uncommitted) && g.machine.NeedsCommitted(e.GetData()) {
				return i, nil
			}
			continue
		}
		if e.GetIndex() <= g.durableCommit {
			continue
		}
		if written := g.log.WrittenCommit(); written < e.GetIndex() || (!w.NeedsSync && g.committing < e.GetIndex()) {
			// Its row is durable as far as anybody knows, or was only visible when the
			// group was loaded: no sync that is under way says so.
			if err := g.log.StageHardState(b); err != nil {
				return 0, err
			}
			w.NeedsSync = true
		}
		return i, nil
	}
	return len(entries), nil
}

// ErrBlocked is what Machine.Apply returns for an entry that must wait. It has staged nothing.
// The entry is tried again after Unblock or the next tick.
var ErrBlocked = errors.New("raftgroup: the entry cannot be applied yet")

// Unblock retries an entry that had to wait. Call Ready after it.
func (g *Group) Unblock() {
	g.dirty = g.dirty || g.short
	g.short = false
}

// BatchCommitted says that the batches of all Readies so far are committed. Call Ready
// after it. It is needed only if the machine has entries that wait for that.
func (g *Group) BatchCommitted() {
	g.uncommitted = false
	g.dirty = g.dirty || len(g.held) > 0
}

// apply runs committed entries through the machine, up to one that meets a shortage, and
// stages the applied state that covers them: at once, not at the end of Ready, and also when
// an entry fails. The batch belongs to others, too, and never holds the effects of a
// whole entry without the index that says so.
func (g *Group) apply(b *pebble.Batch, entries []*raftpb.Entry) (done int, confChanged bool, err error) {
	for _, e := range entries {
		changed, applyErr := g.applyEntry(b, e)
		if g.short = e.GetType() == raftpb.EntryNormal && (shortage.Is(applyErr) || errors.Is(applyErr, ErrBlocked)); g.short {
			break
		}
		if applyErr != nil {
			err = fmt.Errorf("%w: entry %d: %w", ErrApply, e.GetIndex(), applyErr)
			break
		}
		confChanged = confChanged || changed
		done++
	}
	if done > 0 {
		last := entries[done-1]
		err = errors.Join(err, g.log.SetApplied(b, last.GetIndex(), last.GetTerm(), g.machine.AppliedState))
	}
	return done, confChanged, err
}

func (g *Group) applyEntry(b *pebble.Batch, e *raftpb.Entry) (confChanged bool, err error) {
	if e.GetType() == raftpb.EntryNormal {
		return false, g.machine.Apply(b, e.GetIndex(), e.GetTerm(), e.GetData())
	}
	cc, context, err := confChange(e)
	if err != nil {
		return false, fmt.Errorf("configuration change: %w", err)
	}
	cs := g.rn.ApplyConfChange(cc)
	if err := g.log.SetConfState(b, cs); err != nil {
		return false, err
	}
	g.configure(cs)
	return true, g.machine.ApplyConfChange(b, e.GetIndex(), e.GetTerm(), cs, context)
}

// confChange decodes an entry that changes the configuration.
func confChange(e *raftpb.Entry) (raftpb.ConfChangeI, []byte, error) {
	if e.GetType() == raftpb.EntryConfChange {
		cc := new(raftpb.ConfChange)
		err := proto.Unmarshal(e.GetData(), cc)
		return cc, cc.GetContext(), err
	}
	cc := new(raftpb.ConfChangeV2)
	err := proto.Unmarshal(e.GetData(), cc)
	return cc, cc.GetContext(), err
}
