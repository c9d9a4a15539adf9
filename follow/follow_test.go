package follow

import (
	"errors"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/follow/load"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/support/wallclock"
)

func TestLag(t *testing.T) {
	const reported = 1_000_000
	for name, c := range map[string]struct {
		mode                            placementpb.FollowMode
		lagRevisions, behindMs, afterMs int64
		failure                         string
		wantMs                          int64
	}{
		"caught up":     {modeFollowing, 0, 200, 4000, "", 0},
		"behind":        {modeFollowing, 3, 200, 900, "", 200},
		"silent source": {modeFollowing, 0, 3000, 900, "no answer", 3900},
		"silent task":   {modeFollowing, 0, 200, 60_000, "", 60_200},
		"stopped":       {modeStopped, 0, 200, 900, "", 1100},
		"a slow clock":  {modeStopped, 0, 200, -900, "", 0},
	} {
		detail, err := proto.Marshal(&adminpb.FollowRecord{Report: &adminpb.FollowReport{
			UnixMs: reported, CompleteUnixMs: reported - c.behindMs, SourceRevision: 5 + c.lagRevisions, LagRevisions: c.lagRevisions, Error: c.failure,
		}})
		if err != nil {
			t.Fatal(err)
		}
		got := StatusOf(&placementpb.FollowState{Mode: c.mode, Detail: detail}, 5, time.UnixMilli(reported+c.afterMs))
		if got.LagMs != c.wantMs || got.LagRevisions != c.lagRevisions || (got.Error != "") != strings.HasPrefix(name, "silent") {
			t.Errorf("%s: got %v, want a lag of %d ms", name, got, c.wantMs)
		}
	}
}

func TestSamplesStayBoundedAndNeverUnderstateTheLag(t *testing.T) {
	var p progress
	const samples = 10 * maxSamples
	for i := range int64(samples) {
		p.sawSource(time.UnixMilli(i), i)
	}
	if len(p.pending) > maxSamples {
		t.Errorf("%d samples", len(p.pending))
	}
	for _, applied := range []int64{10, samples / 2, samples - 1} {
		r := p.report(time.UnixMilli(samples), time.UnixMilli(samples), applied)
		if r.CompleteUnixMs > applied || r.LagRevisions != samples-1-applied || r.LagRevisions == 0 && r.CompleteUnixMs != applied {
			t.Errorf("at revision %d: %v", applied, r)
		}
	}
}

func TestOnlyAReloadThatHasItsSnapshotForbidsAStop(t *testing.T) {
	for name, c := range map[string]struct {
		everLoaded      bool
		incompleteUntil int64
		stage           load.Stage
		forbids         bool
	}{
		"reload":                       {true, 9, load.Applying, true},
		"its repetition":               {true, 9, load.Comparing, true},
		"before the first change":      {true, 0, load.Comparing, false},
		"first load":                   {false, 9, load.Applying, false},
		"interrupted":                  {true, 9, "", false},
		"waiting for another snapshot": {true, 9, load.Downloading, false},
	} {
		record := &adminpb.FollowRecord{EverLoaded: c.everLoaded, Report: &adminpb.FollowReport{Load: &adminpb.FollowLoad{Stage: string(c.stage)}}}
		if got := midReload(&placementpb.FollowState{IncompleteUntil: c.incompleteUntil}, record); got != c.forbids {
			t.Errorf("%s: got %t", name, got)
		}
	}
}

func TestBackoff(t *testing.T) {
	for cost, want := range map[time.Duration][]int{0: {1, 2, 4, 8, 16, 30, 30}, time.Minute: {60, 120, 240, 480, 480}} {
		var b backoff
		now := time.Unix(1e9, 0)
		work := func() int {
			began := now.Add(b.left(now))
			now = began.Add(10 * cost) // A load takes longer than its download.
			b.worked(began, now, cost)
			return int(b.left(now) / time.Second)
		}
		for i, seconds := range want {
			if got := work(); got != seconds {
				t.Errorf("at a cost of %v, pause %d is %d s, want %d", cost, i, got, seconds)
			}
		}
		if left := b.left(now.Add(-24 * time.Hour)); left != b.pause {
			t.Errorf("the pause is %v after the clock was set back", left)
		}
		if now = b.due.Add(2 * calmPeriod); work() != want[0] {
			t.Errorf("at a cost of %v, the pause is %v after a calm period", cost, b.pause)
		}
	}
}

func TestEveryLeaseGetsItsTurn(t *testing.T) {
	var c leaseChecks
	listed, checks := make([]int64, 3*leasesPerTurn-1), map[int64]int{}
	for i := range listed {
		listed[i] = int64(3*i - 100)
	}
	for range 6 {
		selected := c.nextTurn(listed)
		for _, id := range listed {
			if selected(id) {
				checks[id]++
			}
		}
	}
	for _, id := range listed {
		if checks[id] != 2 {
			t.Fatalf("lease %d was checked %d times in two rounds", id, checks[id])
		}
	}
}

func TestEveryDifferenceIsFound(t *testing.T) {
	keys := func() []*mvccpb.KeyValue {
		return []*mvccpb.KeyValue{{Key: []byte("a")}, {Key: []byte("c"), Value: []byte("v"), CreateRevision: 2, ModRevision: 3, Version: 2, Lease: 7}}
	}
	if _, err := compareKeys(keys(), keys(), 3); err != nil {
		t.Error(err)
	}
	others := [][]*mvccpb.KeyValue{nil, keys()[:1], keys()[1:]}
	for _, change := range []func(*mvccpb.KeyValue){
		func(kv *mvccpb.KeyValue) { kv.Key[0]-- }, func(kv *mvccpb.KeyValue) { kv.Value = nil }, func(kv *mvccpb.KeyValue) { kv.CreateRevision-- },
		func(kv *mvccpb.KeyValue) { kv.ModRevision-- }, func(kv *mvccpb.KeyValue) { kv.Version-- }, func(kv *mvccpb.KeyValue) { kv.Lease-- },
	} {
		other := keys()
		change(other[1])
		others = append(others, other)
	}
	for _, other := range others {
		_, forward := compareKeys(keys(), other, 3)
		_, backward := compareKeys(other, keys(), 3)
		if !errors.Is(forward, errDiffers) || !errors.Is(backward, errDiffers) {
			t.Errorf("%v passes for %v", other, keys())
		}
	}
}

func TestReportsKeepTheirDistancesWhenTheDateJumps(t *testing.T) {
	const reported = 1_700_000_000_000
	began := wallclock.At(time.UnixMilli(reported), 0)
	for _, step := range []time.Duration{-time.Hour, time.Hour} {
		var p progress
		p.resume(&adminpb.FollowReport{UnixMs: reported, CompleteUnixMs: reported - 500, HeardUnixMs: reported - 100}, began.Round(0), began)
		now := wallclock.At(began.Add(time.Second+step), time.Second)
		if r := p.report(now.Round(0), now, 1); r.UnixMs != now.UnixMilli() || r.UnixMs-r.CompleteUnixMs != 1500 || r.UnixMs-r.HeardUnixMs != 1100 {
			t.Errorf("after a step of %v: %v", step, r)
		}
	}
}
