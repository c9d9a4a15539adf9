package simulation

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/importmark"
	"github.com/hawser-kv/hawser/proto/placementpb"
	translation "github.com/hawser-kv/hawser/proxy/tenant"
	"github.com/hawser-kv/hawser/tests/support/history"
)

// arrival brings a source into the guest, by an import (R18) or a live move (R19, livemove.go), and checks the result.
type arrival struct {
	*guest
	source *source
	// move is the newest state of a live move.
	move *placementpb.FollowState
	// closedAt is a time before the end of the import.
	closedAt time.Duration
	// opened is the tenant after that end, or nil. final was then the source's revision.
	opened *placementpb.Tenant
	final  int64
	// renumbers makes an import that of release 0.6.0, which keeps no mod revisions.
	renumbers bool
	moved     movedClients
	// faultless is set in a world that has no faults at any time.
	faultless bool
}

func (a *arrival) play() error {
	w, bring := a.w, a.importSnapshot
	a.source = newSource(w, a, sourceKind{tenant: w.rng.IntN(3) == 0})
	if w.opt.LiveMove {
		bring = a.moveLive
	}
	if err := bring(); err != nil {
		return err
	}
	if err := a.await("the open tenant", func() bool { return a.opened != nil }); err != nil {
		return err
	}
	if err := a.command("the arrived leases", a.checkLeases); err != nil {
		return err
	}
	return a.command("requests with the source's revisions", a.useOldRevisions)
}

// changed takes a new state of the tenant from a node.
func (a *arrival) changed(n *simNode) {
	w, s, t := a.w, a.source, a.tenant
	if s == nil || t == nil || a.opened != nil {
		return
	}
	if a.observeMove(n); len(t.LeaseSecret) == 0 {
		return
	}
	a.expectLeases(t)
	if t.Import != nil {
		return
	}
	a.opened, a.final, a.closedAt = t, s.revision, max(a.closedAt, s.fencedAt)
	w.run.ImportPrefix, w.run.ImportedThrough = guestPrefix, t.Created
	if !s.gone && !slices.ContainsFunc(s.fences, func(token uint64) bool { return token != foreignFence }) {
		w.failed(errors.New("two writers: the tenant is open, and its source has no fence (R19)"))
	}
	for _, l := range s.ttls(s.leaseIDs()) { // over keeps the world's clients from using it
		id := tenancy.LeaseMappingOf(t).Stored(l.ID)
		w.run.Leases[id], w.leases.known = true, append(w.leases.known, &simLease{id: id, until: a.closedAt + lasting(l.TTL), ofGuest: true})
	}
}

// expectLeases tells the landlord whose the source's leases are, with those still to come.
func (a *arrival) expectLeases(t *placementpb.Tenant) {
	for id := int64(firstSourceLease + 1); id <= a.source.lastLease+32; id++ {
		a.w.landlord.wide.Set(tenancy.LeaseMappingOf(t).Stored(id), t.Id)
	}
}

func (a *arrival) sourceWrote() {
	if a.opened != nil {
		a.w.failed(fmt.Errorf("two writers: the source has written revision %d after the tenant opened (R19)", a.source.revision))
	}
}

// importSnapshot stops the source, and makes attempts until one has ended. Some are interrupted on purpose.
func (a *arrival) importSnapshot() error {
	w, attempt := a.w, uint64(1)
	a.source.revision += w.rng.Int64N(2) << 20
	a.source.write(4)
	a.renumbers = w.rng.IntN(3) == 0
	a.source.gone = true
	if err := a.command("closing the tenant", func(s session) error {
		return s.step(&adminpb.StepImportRequest{Step: adminpb.StepImportRequest_STEP_BEGIN, NextAttempt: attempt})
	}); err != nil {
		return err
	}
	w.sightings.count(importedTenant, true)
	return a.command("an import", func(s session) error {
		if attempt++; a.opened != nil { // an answer was lost
			return nil
		}
		w.sightings.count(repeatedImport, a.tenant.GetImport().GetLoading())
		if err := a.load(s, attempt); err != nil {
			return err
		}
		if attempt == 2 && w.rng.IntN(3) == 0 {
			return errors.New("an interruption")
		}
		if s.t.Sleep(w.upTo(2 * time.Second)); a.closedAt == 0 {
			a.closedAt = w.time.now
		}
		return s.step(&adminpb.StepImportRequest{
			Step: adminpb.StepImportRequest_STEP_END, Attempt: attempt, Keys: int64(len(a.source.live)), Leases: int64(len(a.source.leases)),
		})
	})
}

// load sends what `hawser tenant import` does, but for the last step.
func (a *arrival) load(s session, attempt uint64) error {
	for _, r := range []*adminpb.StepImportRequest{
		{Step: adminpb.StepImportRequest_STEP_TAKE_OVER, NextAttempt: attempt},
		{Step: adminpb.StepImportRequest_STEP_CLEAR, Attempt: attempt},
		{Step: adminpb.StepImportRequest_STEP_LOAD, Attempt: attempt, SourceRevision: a.source.revision, SourceRevisions: !a.renumbers},
	} {
		if err := s.step(r); err != nil {
			return err
		}
	}
	t := s.tenant()
	ids := tenancy.LeaseMappingOf(t)
	for _, l := range a.source.ttls(a.source.leaseIDs()) {
		if _, err := askSequencer(s, func(done func(*placementpb.LeaseAnswer, error)) func() {
			return s.front.Client.GrantLease("root", t.Id, ids.Stored(l.ID), l.TTL, done)
		}); err != nil {
			return err
		}
	}
	var changes []importmark.Change
	for _, kv := range a.source.at(a.source.revision) {
		changes = append(changes, importmark.ChangeOf(kv))
	}
	for batch := range slices.Chunk(changes, 6) {
		target := tenancy.CutoverTarget(t)
		target.Attempt = attempt
		txn, imported := target.Txn(batch)
		if err := s.AsRoot(s.t.Context(), func(permit uint64) error {
			err := tenancy.CutoverTarget(s.tenant()).Check(txn, imported)
			if err == nil {
				_, err = s.run(&mvcc.Request{Txn: txn, Import: imported, Permit: permit})
			}
			return err
		}); err != nil {
			return err
		}
	}
	return nil
}

// checkLeases requires the source's leases with their TTLs, unless they may have expired since.
func (a *arrival) checkLeases(s session) error {
	for _, l := range a.source.ttls(a.source.leaseIDs()) {
		got, err := askSequencer(s, func(done func(*placementpb.LeaseAnswer, error)) func() {
			return s.front.Client.QueryLease(tenancy.LeaseMappingOf(a.opened).Stored(l.ID), done)
		})
		gone := got.GetReason() == placementpb.RefusalReason_REFUSAL_REASON_LEASE_NOT_FOUND
		if gone && a.w.time.now < a.closedAt+lasting(l.TTL) || err == nil && got.Granted != l.TTL {
			a.w.failed(fmt.Errorf("the source's lease %d of %d s has arrived as %v (R18)", l.ID, l.TTL, got))
		} else if !gone && err != nil {
			return err
		}
	}
	return nil
}

// useOldRevisions checks what a client of the source gets. Reads and watches are compacted by the same floor.
func (a *arrival) useOldRevisions(s session) error {
	if _, err := s.revision(); err != nil {
		return err
	}
	w, space := a.w, translation.Of(s.tenant())
	floor := func(start, end []byte) int64 { return s.front.Floors.Floor(s.front.Auth.View().Tenants(), start, end) }
	compacted := []*pb.RangeRequest{{Key: keyAt(0), Revision: a.final + 1}}
	if !a.opened.SourceRevisions {
		compacted = append(compacted, &pb.RangeRequest{Key: keyAt(0), MaxModRevision: a.final})
	}
	for _, r := range compacted {
		if _, err := translation.AboveFloors(space.Request(&mvcc.Request{Range: r}), floor); !errors.Is(err, mvcc.ErrCompacted) {
			w.failed(fmt.Errorf("{%v} has a revision of the source, and is not compacted (R18)", r))
		}
	}
	for i, old := range a.source.at(a.final) {
		operand, result := old.ModRevision-w.rng.Int64N(2), pb.Compare_CompareResult(i%4)
		get := []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: old.Key}}}}
		res, err := s.run(space.Request(&mvcc.Request{Permit: placementpb.Unchecked, Txn: &pb.TxnRequest{Success: get, Failure: get, Compare: []*pb.Compare{
			{Key: old.Key, Target: pb.Compare_MOD, Result: result, TargetUnion: &pb.Compare_ModRevision{ModRevision: operand}},
		}}}))
		if errors.Is(err, mvcc.ErrCompacted) && !a.opened.SourceRevisions {
			w.sightings.count(undecidedCompare, true)
			continue
		} else if err != nil {
			return err
		}
		mod := append(res.Txn.Responses[0].GetResponseRange().Kvs, nil)[0].GetModRevision()
		if mod != 0 && mod <= a.opened.Created {
			mod = old.ModRevision
		}
		holds := [...]bool{pb.Compare_EQUAL: mod == operand, pb.Compare_GREATER: mod > operand, pb.Compare_LESS: mod < operand, pb.Compare_NOT_EQUAL: mod != operand}
		if res.Txn.Succeeded != holds[result] && (res.Txn.Succeeded || a.opened.SourceRevisions) {
			w.failed(fmt.Errorf("key %q last changed at %d, and the compare %v %d is %t (R18)", old.Key, mod, result, operand, res.Txn.Succeeded))
		}
	}
	return nil
}

// check requires that the tenant opened with the source's last state, above all of its revisions, and that its
// user got no answer before.
func (a *arrival) check() error {
	first, live := a.opened.Created, map[string]*mvccpb.KeyValue{}
	if first <= a.final+1 || a.opened.SourceRevisions == a.renumbers {
		return fmt.Errorf("a source that reached %d has become {%v} (R18)", a.final, a.opened)
	}
	if err := a.checkCutover(); err != nil {
		return err
	}
	for _, e := range a.changesWithin(0, first) {
		if a.renumbers && e.Kv.ModRevision <= a.final+1 {
			return fmt.Errorf("%v has a revision that a client of the source, which reached %d, may know (R18)", e, a.final)
		}
		if live[string(e.Kv.Key)] = e.Kv; e.Delete {
			delete(live, string(e.Kv.Key))
		}
	}
	for _, want := range a.source.at(a.final) {
		key := guestPrefix + string(want.Key)
		if !a.renumbers {
			importmark.SetSource(want, want.ModRevision)
		}
		want.Key, want.Lease, want.ModRevision = []byte(key), tenancy.LeaseMappingOf(a.opened).Stored(want.Lease), live[key].GetModRevision()
		if !proto.Equal(live[key], want) {
			return fmt.Errorf("an acknowledged write is lost: the source had {%v}, and the tenant opened with {%v} (R18)", want, live[key])
		}
		delete(live, key)
	}
	if len(live) > 0 {
		return fmt.Errorf("an acknowledged deletion is lost: the tenant opened with %q (R18)", slices.Sorted(maps.Keys(live)))
	}
	for _, op := range a.w.run.Ops {
		if op.Client == a.user.id && op.Outcome == history.OK && revisionOf(op) < first {
			return fmt.Errorf("two writers: the tenant opened at %d, and has answered %v (R18)", first, op)
		}
	}
	return nil
}

// checkCutover requires that a watcher which continues from the source misses none of its changes.
func (a *arrival) checkCutover() error {
	c := a.opened.Cutover
	if c == nil && !a.w.opt.LiveMove {
		return nil
	}
	var keys [][]byte
	for _, v := range a.source.history[a.source.from(c.GetFirst()):] {
		if keys = append(keys, v.Key); v.Revision > c.GetFirst() {
			return fmt.Errorf("the cutover {%v} hides the source's revision %d (R18)", c, v.Revision)
		}
	}
	// A compaction at that revision may have removed its events from the source's stream.
	if c.GetLast() > a.final || c.GetHasKeys() && c.First > a.source.compacted && !slices.EqualFunc(keys, c.Keys, bytes.Equal) {
		return fmt.Errorf("the cutover is {%v}, and the source has reached %d, with a last change of %q (R18)", c, a.final, keys)
	}
	return nil
}
