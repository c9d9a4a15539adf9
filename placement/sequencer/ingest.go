package sequencer

import (
	"math"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// maxUnreported bounds a range's decided entries beside which it gets an ingest. A leader delays
// its reports under write pressure, and so slows the writer.
const maxUnreported = 2

// ingest proposes what the writer has taken from the source, as one entry (R14).
func (f *following) ingest(n *node, id uint64, in *placementpb.Ingest) {
	switch {
	case in.Writer == 0 || in.Writer != f.committed.Follow().GetWriter() || !f.committed.Follow().Ingests():
		f.refuseForGood(n, id, placementpb.RefusalReason_REFUSAL_REASON_FOLLOW_CONFLICT)
		return
	case in.Through != 0 && in.Through <= f.revision:
		f.speech.answerFollow(n, &placementpb.FollowResult{Id: id}, f.proposals.newest) // a repeat
		return
	}
	var users *auth.State
	reason := f.judgeIngest(in)
	if reason == 0 && in.Auth != nil {
		var err error
		if users, err = auth.FromSnapshot(in.Auth); err != nil {
			reason = placementpb.RefusalReason_REFUSAL_REASON_INVALID
		}
	}
	if reason == 0 && !f.activate(in.Participants) {
		reason = placementpb.RefusalReason_REFUSAL_REASON_BUSY
	}
	if reason != 0 {
		f.speech.tell(n, followRefusal(id, reason))
		return
	}

	cmd := &placementpb.FollowCommand{Revision: in.Through}
	f.revision = max(f.revision, in.Through)
	if in.Compact > max(f.proposed.Compacted, 0) {
		cmd.Compact = in.Compact
	}
	floored := len(in.Floors) > 0 && f.takeFloors(in.Floors, cmd)
	cmd.State = f.loadState(in, floored)
	if users != nil {
		cmd.Auth = users.Snapshot()
		cmd.FormerFloors = tenancy.Vanished(f.proposed.Auth().Tenants(), users.Tenants(), f.revision)
	}
	f.propose(n, id, cmd)
	f.takeLeases(in, cmd)
	if len(in.Participants) > 0 {
		cmd.Transaction = &placementpb.Transaction{Revision: in.Through, Participants: in.Participants}
	}
	entry := f.proposals.open()
	for _, p := range in.Participants {
		x, part := f.directory.get(p.RangeId), cmd.Transaction.Decided(p)
		x.mark(part.Revision)
		f.leaders.decide(x, part)
		f.ingested, entry.then = true, append(entry.then, func() { f.changes.touch(x) })
	}
}

// loadState returns the state after an ingest that begins, extends or ends the placeholders of a load, and otherwise nil.
// floored means that the ingest compacts every key at the floor of the load's snapshot.
func (f *following) loadState(in *placementpb.Ingest, floored bool) *placementpb.FollowState {
	old, compacted := f.committed.Follow(), max(in.Compact, f.proposed.Compacted, 0)
	until, loadedTo, flooredTo := max(old.IncompleteUntil, in.IncompleteUntil), old.LoadedTo, old.FlooredTo
	switch {
	case until <= compacted:
		until = 0
	case floored && flooredTo == until:
		until, loadedTo = 0, compacted
	case in.Floored:
		flooredTo = until
	case in.IncompleteUntil != 0:
		flooredTo = 0 // loadedTo will cover it
	}
	if until == old.IncompleteUntil && flooredTo == old.FlooredTo {
		return nil
	}
	next := proto.CloneOf(old)
	next.IncompleteUntil, next.LoadedTo, next.FlooredTo = until, max(until, loadedTo), flooredTo
	return next
}

// takeFloors proposes the floors of a snapshot, adds those of removed tenants to the command that follows, and reports
// whether it could take them all (R17).
func (f *following) takeFloors(list []*placementpb.Floor, cmd *placementpb.FollowCommand) (all bool) {
	users := f.proposed.Auth()
	set, known := tenancy.FloorsFromList(list, users.Tenants()), f.committed.FormerFloors.ByKey()
	var left []*placementpb.Floor
	for _, floor := range set.Former {
		if users.Tenants().ByID(floor.Tenant) != nil { // Its row would replace that tenant's floor.
			return false
		}
		if floor.Revision > known.Lowest(floor.Prefix, (&placementpb.Tenant{Prefix: floor.Prefix}).End()) {
			left = append(left, floor)
		}
	}
	if set.Highest() > f.bound.revision() || !f.committed.FormerFloors.HasRoom(len(left)) {
		return false
	}
	if risen := slices.DeleteFunc(set.Current.List(), func(floor *placementpb.Floor) bool { return f.compaction.judgeFloor(floor) != 0 }); len(risen) > 0 {
		f.drafter.draft(&placementpb.MetaCommand_RaiseFloors{RaiseFloors: &placementpb.RaiseFloors{Floors: risen}})
		f.compaction.proposeFloors(&placementpb.RaiseFloors{Floors: risen}, func() {})
	}
	if len(left) > 0 { // Members apply them only together with users.
		cmd.Auth, cmd.FormerFloors = users.Snapshot(), left
	}
	return true
}

// activate activates the inactive participants, and reports whether all activations are committed. A
// query shows a raised m at once, and after a failover only an active range is sure to resolve it.
func (f *following) activate(participants []*placementpb.Participant) (committed bool) {
	committed = true
	for _, p := range participants {
		x := f.directory.get(p.RangeId)
		if !x.active {
			f.registrations.activate(x)
		}
		committed = committed && f.speech.settled(x.activation)
	}
	return committed
}

// judgeIngest returns the reason to reject the current writer's ingest, or 0.
func (f *following) judgeIngest(in *placementpb.Ingest) placementpb.RefusalReason {
	badLease := func(l *placementpb.MetaLease) bool { return l.Lease == 0 || l.Ttl <= 0 || l.Ttl > MaxLeaseTTL }
	switch {
	case in.Through != 0 && in.After != f.revision, in.Through > math.MaxInt64/2, slices.ContainsFunc(in.Leases, badLease),
		len(in.Floors) > 0 && in.Auth != nil, in.IncompleteUntil != 0 && f.committed.Follow().Mode != placementpb.FollowMode_FOLLOW_MODE_LOADING:
		return placementpb.RefusalReason_REFUSAL_REASON_INVALID
	case in.Compact > max(f.revision, in.Through):
		return placementpb.RefusalReason_REFUSAL_REASON_FUTURE_REVISION
	case f.alarms.noSpace() && len(in.Participants) > 0 && !in.Frees:
		return placementpb.RefusalReason_REFUSAL_REASON_NO_SPACE
	}
	seen := make(map[uint64]bool, len(in.Participants))
	for _, p := range in.Participants {
		x := f.directory.get(p.RangeId)
		switch {
		case x == nil || x.desc.Epoch != p.Epoch:
			return placementpb.RefusalReason_REFUSAL_REASON_STALE_EPOCH
		case seen[p.RangeId] || !stepsWithin(p, f.revision, in.Through) || slices.Contains(p.Leases, 0):
			return placementpb.RefusalReason_REFUSAL_REASON_INVALID
		case x.frozen() || x.backlog() > maxUnreported:
			return placementpb.RefusalReason_REFUSAL_REASON_BUSY
		case !x.active && (len(x.outbox.items) > 0 || !f.speech.settled(x.outbox.barrier)):
			// Its leader must hear of the deactivation before it is woken.
			return placementpb.RefusalReason_REFUSAL_REASON_BUSY
		}
		seen[p.RangeId] = true
	}
	return 0
}

// stepsWithin reports whether a participant has steps, and they ascend in (after, through].
func stepsWithin(p *placementpb.Participant, after, through int64) bool {
	for _, step := range p.Steps {
		if step.Revision <= after || step.Revision > through || len(step.Effects) == 0 {
			return false
		}
		after = step.Revision
	}
	return len(p.Steps) > 0 && len(p.Effects) == 0
}

// backlog counts the decided entries that wait for the range's report.
func (x *ledger) backlog() (n int) {
	for _, d := range x.decided {
		if !d.reporting {
			n++
		}
	}
	return n
}

// takeLeases applies an ingest to the lease table, and adds what changes to the command. A lease that
// only a put names is created, for the tenant that presumably has it.
func (f *following) takeLeases(in *placementpb.Ingest, cmd *placementpb.FollowCommand) {
	adopt := func(id, ttl int64, tenant uint64) {
		l := &placementpb.MetaLease{Lease: id, Ttl: ttl, Tenant: tenant}
		changed := f.leasing.adopt(l)
		if changed {
			cmd.Leases = append(cmd.Leases, l)
		}
	}
	for _, l := range in.Leases {
		adopt(l.Lease, l.Ttl, l.Tenant)
	}
	var presumed tenancy.LeaseRecords
	for _, u := range in.LeaseUses {
		presumed.Set(u.Lease, tenancy.PresumedLeaseOwner(f.proposed.Auth().Tenants(), u.Lease, u.Prefix))
	}
	for _, p := range in.Participants {
		for _, id := range p.Leases {
			if !f.leasing.has(id) {
				adopt(id, placementpb.UnknownLeaseTTL, presumed[id])
			}
			f.leasing.attach(id, f.directory.get(p.RangeId))
			f.named[id] = in.Through
		}
	}
	for _, id := range slices.Sorted(slices.Values(in.DropLeases)) {
		if f.leasing.has(id) && max(f.named[id], f.namedBefore) <= in.DropAsOf {
			f.leasing.drop(id)
			delete(f.named, id)
			cmd.DropLeases = append(cmd.DropLeases, id)
		}
	}
}
