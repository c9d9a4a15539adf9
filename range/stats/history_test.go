package stats

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/internal/usage"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

const (
	byLastChange = placementpb.MeasureHistoryRequest_METHOD_LAST_CHANGE
	byBound      = placementpb.MeasureHistoryRequest_METHOD_BOUND
	byExact      = placementpb.MeasureHistoryRequest_METHOD_EXACT
	byEstimate   = placementpb.MeasureHistoryRequest_METHOD_ESTIMATE
)

// withTenants gives the fixture tenants whose prefixes are their numbers, in four digits.
func (f *fixture) withTenants(n int) (tenants []*placementpb.Tenant) {
	for i := range n {
		tenants = append(tenants, &placementpb.Tenant{Id: uint64(i + 1), Prefix: fmt.Appendf(nil, "%04d/", i)})
	}
	set := placementpb.NewTenantSet(tenants)
	f.m.cfg.Tenants = func() *placementpb.TenantSet { return set }
	return tenants
}

// measureHistory asks a meter over the fixture. scanned counts the versions that it has read.
func (f *fixture) measureHistory(method placementpb.MeasureHistoryRequest_Method, spans ...*placementpb.HistorySpan) (_ []*placementpb.SpanHistory, scanned int) {
	meter := f.meter()
	meter.Scan = func(start, end []byte, visit func(revision, superseded, bytes int64, tombstone bool)) error {
		return f.ScanSizes(start, end, func(revision, superseded, bytes int64, tombstone bool) {
			scanned++
			visit(revision, superseded, bytes, tombstone)
		})
	}
	resp, err := meter.MeasureHistory(f.t.Context(), &placementpb.MeasureHistoryRequest{Method: method, Spans: spans})
	must(f.t, err)
	return resp.Spans, scanned
}

// meter returns one over the fixture.
func (f *fixture) meter() *usage.Meter {
	return &usage.Meter{
		Buckets: f.m, View: f.View, Replacements: func() int64 { return 0 },
		Resolved: func(uint64, uint64, rangepb.Span) (int64, bool) { return f.rev, true },
	}
}

// tenantModel is all changes of a tenant, in order.
type tenantModel []modelChange

type modelChange struct {
	key             string
	revision, bytes int64
	// superseded is the revision of the key's next change. A span deletion has no bytes until it is written out.
	superseded int64
	deletion   bool
}

func (m *tenantModel) add(c modelChange) {
	if at := slices.IndexFunc(*m, func(old modelChange) bool { return old.key == c.key && old.superseded == 0 }); at >= 0 {
		(*m)[at].superseded = c.revision
	}
	*m = append(*m, c)
}

func (m tenantModel) sizes(floor int64) (live, old int64) {
	for _, c := range m {
		switch {
		case !c.deletion && c.superseded == 0:
			live += c.bytes
		case c.deletion && c.revision > floor, !c.deletion && c.superseded > floor:
			old += c.bytes
		}
	}
	return live, old
}

func (m tenantModel) lastChange(floor, cutoff int64) (last int64) {
	for _, c := range m {
		if floor < c.revision && c.revision <= cutoff {
			last = c.revision
		}
	}
	return last
}

// Buckets are small, and span deletions stay pending through rescans and restarts.
func TestHistoryOfTenantsEqualsTheModel(t *testing.T) {
	for seed := range uint64(4) {
		rng, f := rand.New(rand.NewPCG(seed, 0)), newFixture(t, 2<<10)
		tenants := f.withTenants(3)
		models, floors := make([]tenantModel, len(tenants)), make([]int64, len(tenants))
		for range 500 {
			i := rng.IntN(len(tenants))
			prefix, model := string(tenants[i].Prefix), &models[i]
			key := fmt.Sprintf("%s%02d", prefix, rng.IntN(20))
			switch op := rng.IntN(40); {
			case op == 0:
				f.restart(2 << 10)
				f.withTenants(len(tenants))
			case op == 1:
				floors[i] += rng.Int64N(f.rev - floors[i] + 1)
			case op == 2 && f.versions[key] > 0:
				var count int64
				for live := range f.versions {
					if strings.HasPrefix(live, prefix) {
						model.add(modelChange{key: live, revision: f.rev + 1, deletion: true})
						delete(f.versions, live)
						count++
					}
				}
				f.commit(mvcc.Effect{Key: tenants[i].Prefix, End: tenants[i].End(), Count: count, Tombstone: true})()
			case op < 8:
				f.pass(2 * time.Second)
			default:
				before := f.exact(f.ranges[0].Span())
				deletion := op < 14 && f.versions[key] > 0
				if deletion {
					f.delete(key)
				} else {
					f.put(key, 100)
				}
				model.add(modelChange{key: key, revision: f.rev, bytes: f.exact(f.ranges[0].Span()) - before, deletion: deletion})
			}
			floor, cutoff := floors[i], f.rev-rng.Int64N(1+rng.Int64N(f.rev))
			ask := func(method placementpb.MeasureHistoryRequest_Method, enough int64) *placementpb.SpanHistory {
				answers, _ := f.measureHistory(method, &placementpb.HistorySpan{Start: tenants[i].Prefix, End: tenants[i].End(), Resolve: f.rev, Floor: floor, Cutoff: cutoff, Enough: enough})
				return answers[0]
			}
			last := model.lastChange(floor, cutoff)
			if got := ask(byLastChange, cutoff).LastChange; got != last {
				t.Fatalf("seed %d: the last change in (%d, %d] is %d, want %d", seed, floor, cutoff, got, last)
			}
			if got := ask(byLastChange, cutoff-10).LastChange; got != last && (got <= cutoff-10 || model.lastChange(floor, got) != got || got > last) {
				t.Fatalf("seed %d: a recent change in (%d, %d] is %d, and the last is %d", seed, floor, cutoff, got, last)
			}
			live, old := model.sizes(floor)
			if got := ask(byBound, 0).HistoryBytes; got < old {
				t.Fatalf("seed %d: the bound is %d, below the history of %d bytes", seed, got, old)
			}
			// An event counts a few bytes more than its row has.
			if got := ask(byEstimate, 0); got.LiveBytes < live || got.LiveBytes > live+live/50 || got.HistoryBytes != old {
				t.Fatalf("seed %d: the estimate is %v, want %d live bytes and %d of history", seed, got, live, old)
			}
			exact := ask(byExact, 0)
			for left, steps := exact.HistoryBytes, exact.Steps; left != 0 || exact.HistoryBytes != old; steps = steps[1:] {
				if exact.HistoryBytes != old || len(steps) == 0 {
					t.Fatalf("seed %d: the history is %v, want %d bytes", seed, exact, old)
				}
				left -= steps[0].Bytes
				if _, after := model.sizes(steps[0].Revision); after > left || model.lastChange(floor, steps[0].Revision) != steps[0].Revision {
					t.Fatalf("seed %d: a compaction at %d leaves %d bytes, not %d, or is at no change", seed, steps[0].Revision, after, left)
				}
			}
		}
	}
}

func TestHistoryOfAThousandTenantsReadsOnlyWhatChanged(t *testing.T) {
	f := newFixture(t, 2<<20)
	var spans []*placementpb.HistorySpan
	for _, tenant := range f.withTenants(1000) {
		f.put(string(tenant.Prefix)+"k", 10)
		f.put(string(tenant.Prefix)+"k", 10)
		spans = append(spans, &placementpb.HistorySpan{Start: tenant.Prefix, End: tenant.End(), Floor: f.rev, Cutoff: 1 << 40})
	}
	f.pass(5 * time.Second)
	for range 100 {
		f.put("0500/k", 10)
	}
	for _, c := range []struct {
		method placementpb.MeasureHistoryRequest_Method
		want   int
	}{{byLastChange, 102}, {byBound, 0}, {byExact, 102}, {byExact, 0}} {
		answers, scanned := f.measureHistory(c.method, spans...)
		if busy := answers[500]; scanned != c.want || busy.LastChange != f.rev && busy.HistoryBytes == 0 {
			t.Errorf("%v reads %d versions, want %d, and finds %v", c.method, scanned, c.want, busy)
		}
	}
}

// The monitor takes a snapshot into account only at its next step.
func TestHistoryIsMeasuredRightAfterASnapshot(t *testing.T) {
	f := newFixture(t, 16<<10)
	tenant := f.withTenants(1)[0]
	f.put("0000/a", 10)
	f.pass(3 * time.Second)
	f.commit(f.putEffect("0000/a", 10)) // A snapshot's versions have no events.
	f.m.Replaced(rangepb.Span{})
	answers, _ := f.measureHistory(byExact, &placementpb.HistorySpan{Start: tenant.Prefix, End: tenant.End(), Resolve: f.rev, Cutoff: f.rev})
	if answers[0].HistoryBytes == 0 {
		t.Errorf("the replaced version is no history: %v", answers[0])
	}
}
