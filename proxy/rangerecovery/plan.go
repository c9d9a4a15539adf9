package rangerecovery

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strconv"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/access"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

const (
	fromReplica = adminpb.RecoverySource_RECOVERY_SOURCE_REPLICA
	fromBackup  = adminpb.RecoverySource_RECOVERY_SOURCE_BACKUP
	fromNothing = adminpb.RecoverySource_RECOVERY_SOURCE_EMPTY
)

// plan is a recovery as the operator sees it, and as the sequencer gets it.
type plan struct {
	shown *adminpb.RangeRecovery
	order *placementpb.RecoveryOrder
	// permit is that of the grants with which the risks were found.
	permit uint64
	// earlier is set instead of order if a recovery has brought the range back already.
	earlier *placementpb.Recovery
}

// plan surveys a range, and chooses the source. founder, unless it is 0, has a backup's keys already.
func (r *Recoverer) plan(t *background.Task, what *adminpb.PlanRangeRecoveryRequest, founder uint64) (*plan, error) {
	if err := checkRequest(what); err != nil {
		return nil, err
	}
	x, s, err := r.surveyAround(t, what.RangeId)
	if err != nil {
		return nil, err
	}
	if !s.isLost(x) {
		return s.planNothing(what.RangeId)
	}
	source, lost := what.Source, []*placementpb.RangeLedger{x}
	var kept int64
	switch v := s.bestSurvivor(x); {
	case source == fromBackup:
		kept = what.BackupRevision
	case source == fromNothing:
	case v != nil:
		source, lost, founder, kept = fromReplica, v.ranges, v.nodeID, v.resolved
	case source == fromReplica:
		return nil, status.Errorf(codes.FailedPrecondition, "hawser: no live node has a usable replica of range %d", x.Desc.RangeId)
	default:
		source = fromNothing
	}
	if founder = cmp.Or(founder, s.roomiest(x.Desc.Span())); founder == 0 {
		return nil, status.Error(codes.FailedPrecondition, "hawser: no live voting member can take the range")
	}
	p := s.planFor(lost, source, founder, kept)
	var grants []access.Grant
	grants, p.permit = r.Grants()
	for _, found := range risksOf(p.shown, grants) {
		p.shown.Risks = append(p.shown.Risks, &adminpb.RecoveryRisk{Flag: string(found.Flag), Message: found.Message})
	}
	return p, nil
}

func checkRequest(what *adminpb.PlanRangeRecoveryRequest) error {
	_, known := adminpb.RecoverySource_name[int32(what.GetSource())]
	switch {
	case what.GetRangeId() == 0:
		return status.Error(codes.InvalidArgument, "hawser: range_id is required; for the meta group, see 'hawser recover --help'")
	case !known:
		return status.Errorf(codes.InvalidArgument, "hawser: unknown source %d", what.Source)
	case what.BackupRevision < 0 || (what.BackupRevision > 0) != (what.Source == fromBackup):
		return status.Error(codes.InvalidArgument, "hawser: backup_revision must be above zero for a backup, and zero otherwise")
	}
	return nil
}

// planNothing returns the plan for a range that has a quorum. That is an error, unless a recovery has given it one.
// The plan then shows all that this recovery and those of its successors may have lost.
func (s *survey) planNothing(rangeID uint64) (*plan, error) {
	earlier := cmp.Or(s.Recoveries.Of(rangeID), s.origin(rangeID))
	if earlier == nil {
		return nil, status.Errorf(codes.FailedPrecondition, "hawser: range %d has a quorum, so there is nothing to recover", rangeID)
	}
	keys := earlier.Successor.Span()
	shown := &adminpb.RangeRecovery{RangeIds: earlier.RangeIds, KeptRevision: earlier.Kept, LastRevision: earlier.Last}
	for later := earlier; later != nil; later = s.Recoveries.Of(later.Successor.RangeId) {
		earlier, keys = later, rangepb.Union([]rangepb.Span{keys, later.Successor.Span()})[0]
		addLoss(shown, later)
	}
	shown.Start, shown.End = keys.Start, keys.End
	shown.NodeId, shown.NodeName = earlier.Founder(), s.members.Get(earlier.Founder()).GetName()
	shown.NewRangeId, shown.FirstRevision = earlier.Successor.RangeId, earlier.Floor
	return &plan{earlier: earlier, shown: shown}, nil
}

// addLoss widens the revisions that may be lost by those of a recovery.
func addLoss(shown *adminpb.RangeRecovery, r *placementpb.Recovery) {
	switch {
	case shown.KeptRevision == shown.LastRevision:
		shown.KeptRevision, shown.LastRevision = r.Kept, r.Last
	case r.Kept < r.Last:
		shown.KeptRevision, shown.LastRevision = min(shown.KeptRevision, r.Kept), max(shown.LastRevision, r.Last)
	}
}

// planFor returns a plan without its risks. The source has every change of the ranges up to kept.
func (s *survey) planFor(lost []*placementpb.RangeLedger, source adminpb.RecoverySource, founder uint64, kept int64) *plan {
	span := spanOf(lost)
	// A source from before an earlier recovery lacks what that has changed.
	for _, r := range slices.Backward(s.Recoveries.GetAll()) {
		if kept < r.Floor && r.Successor.Span().Overlaps(span) {
			kept = min(kept, r.Kept)
		}
	}
	order := &placementpb.RecoveryOrder{Founder: founder, InPlace: source == fromReplica}
	shown := &adminpb.RangeRecovery{Start: span.Start, End: span.End, Source: source, NodeId: founder, NodeName: s.members.Get(founder).GetName()}
	for _, x := range lost {
		order.Lost, shown.RangeIds = append(order.Lost, x.Desc), append(shown.RangeIds, x.Desc.RangeId)
		order.Last = max(order.Last, x.Last)
		for _, replica := range s.replicasOf(x.Desc).Replicas {
			if s.isDown(replica.NodeId) {
				order.Down = append(order.Down, replica.NodeId)
			}
		}
		for _, revision := range x.Transactions {
			if revision > kept {
				shown.Transactions = append(shown.Transactions, revision)
			}
		}
	}
	slices.Sort(shown.Transactions)
	shown.Transactions = slices.Compact(shown.Transactions)
	order.Kept = min(kept, order.Last)
	shown.KeptRevision, shown.LastRevision = order.Kept, order.Last
	return &plan{shown: shown, order: order}
}

// risksOf names what a plan may lose or expose.
func risksOf(p *adminpb.RangeRecovery, grants []access.Grant) []risk.Risk {
	span := rangepb.Span{Start: p.Start, End: p.End}
	if p.Source == fromNothing {
		return []risk.Risk{risk.New(risk.AllowEmptySpans, false, "all keys %s will be lost, because the range comes back empty; %s", describeKeys(span), describeTorn(p))}
	}
	if p.KeptRevision == p.LastRevision {
		return nil
	}
	risks := []risk.Risk{risk.New(risk.AllowLostWrites, false, "changes of the keys %s at revisions %d to %d may be lost, so deleted keys may come back; %s",
		describeKeys(span), p.KeptRevision+1, p.LastRevision, describeTorn(p))}
	exposed := access.ExposureReport{}
	for _, g := range grants {
		if g.Since > p.KeptRevision && span.Overlaps(rangepb.Span{Start: g.Start, End: g.End}) {
			exposed[g.User] = g
		}
	}
	cause := fmt.Sprintf("keys that were deleted or overwritten after revision %d may come back, and access was granted after it", p.KeptRevision)
	return append(risks, risk.Refused(exposed.Err(cause, "revoke that access first"))...)
}

func describeKeys(s rangepb.Span) string {
	start, end := "the first key", "the end"
	if len(s.Start) > 0 {
		start = adminpb.KeyText(s.Start)
	}
	if len(s.End) > 0 {
		end = adminpb.KeyText(s.End)
	}
	return fmt.Sprintf("from %s up to %s", start, end)
}

// namedTransactions bounds those in a message.
const namedTransactions = 10

// describeTorn names all revisions at which a transaction may be torn. The sequencer knows only a few such transactions.
func describeTorn(p *adminpb.RangeRecovery) string {
	if p.KeptRevision == p.LastRevision {
		return "no transaction has written them"
	}
	torn := fmt.Sprintf("any transaction at revisions %d to %d that also wrote other keys may keep only that part", p.KeptRevision+1, p.LastRevision)
	if len(p.Transactions) == 0 {
		return torn
	}
	revisions := make([]string, len(p.Transactions))
	for i, revision := range p.Transactions {
		revisions[i] = strconv.FormatInt(revision, 10)
	}
	return fmt.Sprintf("%s, such as those at revisions %s", torn, risk.Few(revisions, namedTransactions))
}

// checkConsent refuses a plan with a risk that the request has not accepted, or that loses more than was shown.
func (p *plan) checkConsent(request *adminpb.RecoverRangeRequest) error {
	if request.Shown != nil {
		if err := p.checkWithin(request.Shown); err != nil {
			return err
		}
	}
	accepted := map[risk.Flag]bool{
		risk.AllowLostWrites: request.AllowLostWrites, risk.AllowEmptySpans: request.AllowEmptySpans, risk.AllowExposedKeys: request.AllowExposedKeys,
	}
	var risks []risk.Risk
	for _, r := range p.shown.Risks {
		risks = append(risks, risk.Risk{Flag: risk.Flag(r.Flag), Message: r.Message, Accepted: accepted[risk.Flag(r.Flag)]})
	}
	return risk.Check(risks...)
}

// checkWithin refuses a plan that has other keys or another source than an earlier one, or may lose more.
func (p *plan) checkWithin(earlier *adminpb.RangeRecovery) error {
	now := p.shown
	sameKeys := bytes.Equal(now.Start, earlier.Start) && bytes.Equal(now.End, earlier.End)
	losesMore := now.KeptRevision < now.LastRevision && (now.KeptRevision < earlier.KeptRevision || now.LastRevision > earlier.LastRevision)
	if !sameKeys || now.Source != earlier.Source || losesMore {
		return errOutdated
	}
	return nil
}
