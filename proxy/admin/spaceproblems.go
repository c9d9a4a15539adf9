package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/hawser-kv/hawser/internal/usage"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// listedOwners bounds the tenants, and the holds, that a status names. All but the largest tenant must have one
// part in ownerShare of the data.
const listedOwners, ownerShare = 3, 10

// isShortOfSpace reports whether a problem is a lack of space.
func isShortOfSpace(p *adminpb.Problem) bool {
	return p.Kind == "alarm-nospace" || p.Kind == "disk-low" || p.Kind == "disk-full" || p.Kind == "snapshot-too-large"
}

// spaceProblems names what holds the space, given the other problems.
func (s *statusService) spaceProblems(ctx context.Context, others []*adminpb.Problem) []*adminpb.Problem {
	found := rangeProblems(others)
	if s.history.Tenants().Len() == 0 {
		return found
	}
	tenants := append(s.history.Tenants().All(), nil)
	return slices.Concat(ownerProblems(tenants, measureHistory(ctx, s.history, tenants)), holdProblems(s.history.Holds()), found)
}

// rangeProblems names the ranges that have a replica which cannot complete its history, and so keeps its garbage.
func rangeProblems(others []*adminpb.Problem) []*adminpb.Problem {
	var ids []uint64
	for _, p := range others {
		if p.Kind == "ranges-unavailable" || p.Kind == "replicas-corrupt" {
			ids = append(ids, p.RangeIds...)
		}
	}
	if len(ids) == 0 {
		return nil
	}
	slices.Sort(ids)
	ids = firstRanges(slices.Compact(ids))
	return []*adminpb.Problem{{
		Kind: "space-held-by-range", RangeIds: ids, Command: fmt.Sprintf("hawser range describe %d", ids[0]),
		Message: fmt.Sprintf("Compacted history may stay on disk until these unavailable or corrupt ranges are repaired: %d. Start their nodes, or wait for the repair.", ids),
	}}
}

// holdProblems names the lowest of some holds, which it sorts.
func holdProblems(holds []*placementpb.Hold) (found problemList) {
	slices.SortStableFunc(holds, func(a, b *placementpb.Hold) int { return cmp.Compare(a.Revision, b.Revision) })
	for _, h := range holds[:min(len(holds), listedOwners)] {
		found.add("space-held-by-hold", "hawser cluster get backup-hold",
			"The hold of %q keeps compacted history after revision %d. Let its owner catch up, or shorten backup-hold.", h.Owner, h.Revision)
	}
	return found
}

// ownerProblems names the largest tenants. nil stands for the keys outside all.
func ownerProblems(tenants []*placementpb.Tenant, sizes []usage.Result) (found []*adminpb.Problem) {
	owned := func(i int) int64 { return sizes[i].Live + sizes[i].History }
	var order []int
	var total int64
	for i, s := range sizes {
		order, total = append(order, i), total+owned(i)+s.Unfreed
	}
	slices.SortStableFunc(order, func(a, b int) int { return cmp.Compare(owned(b), owned(a)) })
	for n, i := range order[:min(len(order), listedOwners)] {
		if owned(i) == 0 || n > 0 && owned(i) < total/ownerShare {
			break
		}
		t, s := tenants[i], sizes[i]
		p := &adminpb.Problem{Kind: "space-held-by-tenant", Command: "hawser usage --depth 2"}
		owner, action := "Tenant "+t.GetName()+" holds", "Delete keys and compact, or enlarge the disk or quota."
		switch {
		case t == nil:
			if p.Kind, owner = "space-held-outside-tenants", "The keys outside all tenants hold"; s.History >= s.Live {
				action = "Compact them with `etcdctl compaction`; see docs/troubleshooting.md."
			}
		case s.History >= s.Live:
			p.Command, action = "hawser tenant compact "+t.Name, "Compact it, then shorten its retention or give it a history quota."
		}
		p.Message = fmt.Sprintf("%s %s of history and %s of live data. %s", owner, mebibytes(s.History), mebibytes(s.Live), action)
		found = append(found, p)
	}
	return found
}

func mebibytes(n int64) string { return fmt.Sprintf("%.1f MiB", float64(n)/(1<<20)) }
