package snapshot

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/replica"
)

// takePatch takes another node's snapshot as a patch, in chunks of a few rows.
func (n *node) takePatch(from *node, group uint64) *Incoming {
	n.t.Helper()
	src, err := NewSource(from.db, group, from.message(group))
	must(n.t, err)
	defer func() { must(n.t, src.Close()) }()
	src.ChunkBytes = 150
	in := n.incoming("patch")
	for first := true; !in.Done(); first = false {
		chunk, _, err := src.Next(nil)
		must(n.t, err)
		must(n.t, in.Take(chunk))
		if !first {
			continue
		}
		if ok, err := in.Patch(n.db); !ok || err != nil {
			n.t.Fatalf("no patch: %v", err)
		}
	}
	return in
}

// Either side may have removed more history than the other, and a crash may come at any step after the ingest.
func TestPatchLeavesWhatAWholeCopyWould(t *testing.T) {
	for seed := range uint64(24) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 1))
			a, b := newNode(t, 1), newNode(t, 2)
			for _, n := range []*node{a, b} {
				n.begin(descriptor(1, 1, "", "m"), 1)
				n.begin(descriptor(2, 1, "m", ""), 1)
				random(n, rand.New(rand.NewPCG(seed, 2)), 2, 150, 1, 2)
			}
			last := 152 + rng.Int64N(80)
			random(a, rng, 151, last, 1, 2)
			floorA, floorB := 2+rng.Int64N(last-2), 2+rng.Int64N(148)
			a.compact(floorA)
			b.compact(floorB)
			other := b.versions(rangepb.Span{Start: []byte("m")})
			in := b.takePatch(a, 1)
			var crashed *vfs.MemFS
			in.step = func(step string) {
				if step == "ingested" && seed%3 == 0 {
					crashed = b.fs.CrashClone(vfs.CrashCloneCfg{})
				}
			}
			must(t, in.Install(b.db, b.store, b.ownRows(in)))
			if crashed != nil {
				must(t, b.db.Close())
				b.fs = crashed
				b.open()
				_, err := Recover(b.db, b.store, []uint64{1, 2})
				must(t, err)
			}
			span := rangepb.Span{End: []byte("m")}
			if want, got := a.versions(span), b.versions(span); got != want {
				t.Fatalf("the versions are\n%swant\n%s", got, want)
			}
			if b.versions(rangepb.Span{Start: []byte("m")}) != other {
				t.Error("the other range has changed")
			}
			// The next compaction shows whether the index has a gap.
			for _, floor := range []int64{max(floorA, floorB), last} {
				a.compact(floor)
				b.compact(floor)
				same(t, a, b, 1, min(floor+1, last), last, 1, 2)
			}
		})
	}
}

func TestPatchWritesOnlyTheDifferences(t *testing.T) {
	a, b := newNode(t, 1), newNode(t, 2)
	value := make([]byte, 10_000)
	for _, n := range []*node{a, b} {
		n.begin(descriptor(1, 1, "", ""), 1)
	}
	random := rand.NewChaCha8([32]byte{})
	for rev := int64(2); rev <= 105; rev++ {
		_, _ = random.Read(value) // never fails
		a.write(1, rev, put(fmt.Sprint("k", rev), string(value), 0))
		if rev <= 100 {
			b.write(1, rev, put(fmt.Sprint("k", rev), string(value), 0))
		}
	}
	in := b.takePatch(a, 1)
	if bytes := in.DiskBytes(); bytes < 50_000 || bytes > 60_000 {
		t.Errorf("five values of 10 KB take %d bytes", bytes)
	}
	must(t, in.Install(b.db, b.store, b.ownRows(in)))
	same(t, a, b, 1, 105, 105)
}

func TestNarrowerPatchDropsTheOtherKeys(t *testing.T) {
	a, _ := pair(t)
	b := newNode(t, 2)
	b.begin(descriptor(1, 1, "", ""), 1)
	b.write(1, 2, put("a99", "stale", 0))
	b.write(1, 3, put("x", strings.Repeat("v", 100), 0))
	in := b.takePatch(a, 1)
	must(t, in.Install(b.db, b.store, b.ownRows(in)))
	if want, got := a.versions(rangepb.Span{End: []byte("m")}), b.versions(rangepb.Span{}); got != want {
		t.Errorf("the versions are\n%swant\n%s", got, want)
	}
}

func TestPatchIsNotInstalledOverAReplicaThatHasAdvanced(t *testing.T) {
	a, b := pair(t)
	in := b.takePatch(a, 1)
	b.write(1, 41, put("a99", "v", 0))
	before := b.versions(rangepb.Span{})
	if err := in.Install(b.db, b.store, b.ownRows(in)); !errors.Is(err, ErrBaseChanged) {
		t.Errorf("got %v, want ErrBaseChanged", err)
	}
	must(t, in.Discard())
	if saved, err := replica.Load(b.db, 1); err != nil || saved.Resolved != 41 || b.versions(rangepb.Span{}) != before {
		t.Errorf("the replica has changed: %+v, %v", saved, err)
	}
}
