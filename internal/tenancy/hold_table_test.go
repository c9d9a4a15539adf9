package tenancy

import (
	"fmt"
	"math"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	testBound = 80_000
	newest    = 1000
)

// cluster drives a table as a sequencer does.
type cluster struct {
	HoldTable
	stored *placementpb.Holds
	writes int
	floor  int64
}

func (c *cluster) store(next *placementpb.Holds) {
	if next != nil {
		c.stored = next
		c.writes++
	}
}

func (c *cluster) keep(owner string, revision int64) {
	c.store(c.Request(&placementpb.HoldRequest{Owner: owner, Revision: revision}, newest, testBound))
}

// pass lets seconds pass, and calls each before every one.
func (c *cluster) pass(seconds int, each func()) {
	for range seconds {
		if each != nil {
			each()
		}
		for range 10 {
			c.store(c.Tick(100, testBound, func() int64 { return c.floor }))
		}
	}
}

func (c *cluster) want(t *testing.T, lowest int64) {
	t.Helper()
	if got := LowestHold(c.stored); got != lowest {
		t.Fatalf("the lowest hold is %d, want %d: %v", got, lowest, c.stored)
	}
}

func TestProgressIsStoredOnlyOnceAFloorHasPassed(t *testing.T) {
	c, revision := &cluster{}, int64(10)
	c.keep("standby", revision)
	c.pass(200, func() { revision++; c.keep("standby", revision) })
	if c.want(t, 10); c.writes != 1 {
		t.Fatalf("%d writes without a compaction, want 1", c.writes)
	}
	c.floor = newest
	c.pass(1, nil)
	c.want(t, 210)
	c.pass(5, func() {
		for range 100 {
			revision++
			c.keep("standby", revision)
		}
	})
	c.keep("standby", 5)
	c.pass(1, nil)
	if c.want(t, 710); c.writes != 7 {
		t.Fatalf("%d writes, want one per second of progress", c.writes)
	}
}

func TestSilentOwnerLosesItsHoldDespiteFailovers(t *testing.T) {
	c := &cluster{}
	c.keep("gone", 10)
	c.pass(79, nil)
	c.want(t, 10)
	c.pass(2, nil)
	c.want(t, math.MaxInt64)

	c.keep("gone", 10)
	for range 7 {
		c.pass(15, nil)
		c.HoldTable = NewHoldTable(c.stored)
	}
	c.pass(15, nil)
	c.want(t, math.MaxInt64)
}

func TestIdleOwnerKeepsItsHoldAndAStuckOneCannot(t *testing.T) {
	c := &cluster{floor: 10}
	renew := func() { c.keep("standby", 10) }
	c.pass(300, renew)
	if c.want(t, 10); c.writes != 1 {
		t.Fatalf("%d writes for an idle owner, want 1", c.writes)
	}
	c.floor = 50
	c.pass(79, renew)
	c.want(t, 10)
	c.pass(3, renew)
	c.want(t, 50)
}

func TestHoldsGiveWay(t *testing.T) {
	c := &cluster{}
	c.keep("behind", 10)
	c.keep("ahead", 90)
	giveWay := &placementpb.HoldRequest{Action: placementpb.HoldRequest_ACTION_GIVE_WAY, Revision: 50}
	for range 2 {
		c.store(c.Request(giveWay, newest, testBound))
	}
	if c.want(t, 50); c.writes != 3 || c.stored.Holds[0].Revision != 90 {
		t.Fatalf("after %d writes: %v", c.writes, c.stored)
	}
	c.HoldTable = NewHoldTable(c.stored)
	c.store(c.Request(&placementpb.HoldRequest{Action: placementpb.HoldRequest_ACTION_RELEASE, Owner: "behind"}, newest, testBound))
	c.want(t, 90)
	c.keep("behind", 10)
	c.want(t, 50)
}

func TestHoldsAreBounded(t *testing.T) {
	c := &cluster{}
	c.keep("", 1)
	c.keep("line\nbreak", 1)
	c.keep(strings.Repeat("x", maxOwner+1), 1)
	c.keep("negative", -1)
	c.store(c.Request(&placementpb.HoldRequest{Owner: "no bound", Revision: 1}, newest, 0))
	if c.writes != 0 {
		t.Fatalf("invalid requests made %v", c.stored)
	}
	for i := range 2 * MaxHolds {
		c.keep(fmt.Sprint("owner ", i), newest+1)
	}
	if c.want(t, newest); len(c.stored.Holds) != MaxHolds {
		t.Fatalf("%d holds, want %d", len(c.stored.Holds), MaxHolds)
	}
	c.store(c.Tick(100, 0, func() int64 { return -1 }))
	c.want(t, math.MaxInt64)
}

func TestOwnerIsPrintableAndShort(t *testing.T) {
	for _, text := range []string{"a\x1b[2J\xff", strings.Repeat("é", maxOwner), strings.Repeat("é", maxOwner) + "x"} {
		if got := HoldOwner(text); got != HoldOwner(got) || !utf8.ValidString(got) || len(got) > maxOwner || strings.Contains(got, "\x1b") {
			t.Errorf("Owner(%q) = %q", text, got)
		}
	}
}
