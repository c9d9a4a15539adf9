package stats

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/internal/usage"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

func (f *fixture) withQuotas(prefixes ...string) {
	f.policy = &placementpb.Policy{}
	for _, prefix := range prefixes {
		f.policy.Quotas = append(f.policy.Quotas, &placementpb.PrefixQuota{Prefix: []byte(prefix)})
	}
}

// measureLive asks a meter about the keys from start to "a0". during runs before and after each scan
// has opened its view.
func (f *fixture) measureLive(start string, exact bool, during func()) (_ usage.Amount, scans int) {
	meter := f.meter()
	meter.View = func(revision int64) (*mvcc.StateView, error) {
		scans++
		during()
		defer during()
		return f.View(revision)
	}
	resp, err := meter.MeasureSpans(f.t.Context(), &placementpb.MeasureSpansRequest{Spans: []*placementpb.QuotaSpan{{Start: []byte(start), End: []byte("a0"), Exact: exact}}})
	if must(f.t, err); resp.Spans[0].Refused {
		f.t.Fatal("the meter refuses")
	}
	return usage.Amount{Bytes: resp.Spans[0].Bytes, Keys: resp.Spans[0].Keys}, scans
}

func nothing() {}

// Writes overtake scans and hand out their events late, while buckets are divided, merged, replaced and restored.
func TestMeterFollowsWrites(t *testing.T) {
	for seed := range uint64(4) {
		rng, f := rand.New(rand.NewPCG(seed, 0)), newFixture(t, 8<<10)
		sizes := map[string]int{}
		var untold []func()
		tell := func() {
			for _, tell := range untold {
				tell()
			}
			untold = nil
		}
		write := func() {
			key := fmt.Sprintf("%c/%03d", "aab"[rng.IntN(3)], rng.IntN(200))
			if f.versions[key] > 0 && rng.IntN(3) == 0 {
				delete(f.versions, key)
				untold = append(untold, f.commit(mvcc.Effect{Key: []byte(key), Tombstone: true}))
			} else {
				sizes[key] = rng.IntN(400)
				untold = append(untold, f.commit(f.putEffect(key, sizes[key])))
			}
		}
		for round := range 400 {
			start := "a/"
			switch op := rng.IntN(50); {
			case op == 0:
				f.restart(8 << 10)
			case op == 1:
				write()
				untold = nil // A snapshot's versions have no events.
				f.m.Replaced(rangepb.Span{})
			case op == 2:
				var count int64
				for key := range f.versions {
					if "a/1" <= key && key < "a/2" {
						delete(f.versions, key)
						count++
					}
				}
				if count > 0 {
					f.commit(mvcc.Effect{Key: []byte("a/1"), End: []byte("a/2"), Count: count, Tombstone: true})()
				}
			case op < 6:
				f.withQuotas([]string{"a/", "a/", "a/1"}[op-3])
			case op < 9:
				start = fmt.Sprintf("a/%03d", rng.IntN(200))
			case op < 25:
				f.pass(time.Second)
			}
			writes := 0
			f.measureLive(start, true, func() {
				if writes < 4 && rng.IntN(3) == 0 {
					writes++
					write()
				}
				if rng.IntN(4) == 0 {
					tell()
				}
			})
			write()
			tell()
			var want usage.Amount
			for key := range f.versions {
				if start <= key && key < "a0" {
					want = want.Plus(usage.Amount{Bytes: int64(len(key) + sizes[key]), Keys: 1})
				}
			}
			if got, _ := f.measureLive(start, false, nothing); got.Max(want) != got {
				t.Fatalf("seed %d, round %d: the bound is %v, but there are %v", seed, round, got, want)
			}
			if round%3 > 0 {
				continue
			}
			if got, _ := f.measureLive(start, true, nothing); got != want {
				t.Fatalf("seed %d, round %d: measured %v, want %v", seed, round, got, want)
			}
		}
	}
}

func TestMeterReadsOnlyWhatWasOverwritten(t *testing.T) {
	f := newFixture(t, 64<<10)
	f.withQuotas("a/")
	f.pass(time.Second)
	want := usage.Amount{Bytes: 1000 * 1006, Keys: 1000}
	for i := range 1000 {
		f.put(fmt.Sprintf("a/%04d", i), 1000)
		f.put(fmt.Sprintf("b/%04d", i), 1000)
	}
	f.pass(3 * time.Second)
	if got, scans := f.measureLive("a/", false, nothing); got.Bytes < want.Bytes || got.Bytes > want.Bytes*5/4 || got.Keys != want.Keys || scans > 0 {
		t.Errorf("a bound of %v after %d scans, for %v", got, scans, want)
	}
	f.m.sizes.mu.buckets[find(f.m.sizes.mu.buckets, []byte("a/"))].guessed = 1
	if _, scans := f.measureLive("a/", false, nothing); scans != 1 {
		t.Errorf("%d scans for a bound, want one of the bucket whose size is a guess", scans)
	}
	f.put("a/new", 0)
	want = want.Plus(usage.Amount{Bytes: 5, Keys: 1})
	f.measureLive("a/", true, nothing)
	for _, step := range []struct {
		key   string
		adds  usage.Amount
		scans int
	}{{"a/nex", usage.Amount{Bytes: 15, Keys: 1}, 0}, {"b/0000", usage.Amount{}, 0}, {"a/0500", usage.Amount{Bytes: -990}, 1}} {
		f.put(step.key, 10)
		want = want.Plus(step.adds)
		if got, scans := f.measureLive("a/", true, nothing); got != want || scans != step.scans {
			t.Errorf("after a put of %s: measured %v in %d scans, want %v in %d", step.key, got, scans, want, step.scans)
		}
	}
}

func TestPutsDoNotWaitForTheScanOfALargePrefix(t *testing.T) {
	const keys, size = 600, 40 << 10
	f := newFixture(t, 2<<20)
	f.withQuotas("a/")
	for i := range keys {
		f.put(fmt.Sprintf("a/%04d", i), size)
	}
	want := usage.Amount{Bytes: keys * (6 + size), Keys: keys}
	if got, scans := f.measureLive("a/", true, nothing); got != want || scans != 3 {
		t.Errorf("without buckets: measured %v in %d slices, want %v in 3", got, scans, want)
	}
	// The buckets become known during the first slice, which ends inside one of them.
	if got, scans := f.measureLive("a/", false, func() { f.pass(time.Second) }); got.Max(want) != got || scans > 2 {
		t.Errorf("a bound of %v after %d scans; there are %v", got, scans, want)
	}
}

func TestMeterRefusesWhatTheBucketsMayLack(t *testing.T) {
	f := newFixture(t, 64<<10)
	meter := f.meter()
	expect := func(when string, refused bool) {
		resp, err := meter.MeasureSpans(t.Context(), &placementpb.MeasureSpansRequest{Spans: []*placementpb.QuotaSpan{{RangeId: 1, Resolve: f.rev}}})
		if must(t, err); resp.Spans[0].Refused != refused {
			t.Errorf("%s: %v", when, resp)
		}
	}
	expect("before any event", false)
	f.put("a/k", 1)
	expect("before the events are handed out", true)
	meter.Counted(1, f.rev)
	done := meter.Installing(1)
	expect("during a snapshot", true)
	done()
	expect("afterwards", false)
}
