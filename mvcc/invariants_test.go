//go:build hawser_invariants

package mvcc

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/mvcc/counts"
)

func violationOf(f func()) (text string) {
	defer func() { text, _ = recover().(string) }()
	f()
	return ""
}

func TestInvariantsFindDamage(t *testing.T) {
	key := []byte("k3")
	scan := func(_ *Store, v View) {
		_ = v.Scan(nil, nil, ScanOptions{KeysOnly: true}, func(*mvccpb.KeyValue) (bool, error) { return true, nil })
	}
	for _, c := range []struct {
		kind    MismatchKind
		variant int
		read    func(*Store, View)
		want    string
	}{
		{MismatchCounts, 0, func(_ *Store, v View) { _, _ = v.Count(nil, nil) }, "is 6; the versions have 5"},
		{MismatchCounts, 2, scan, "returns no key next"},
		{MismatchHeads, 0, scan, "version 2"},
		{MismatchRecent, 0, func(_ *Store, v View) { _, _ = v.Get(key) }, "get of"},
		{MismatchRecent, 0, func(_ *Store, v View) { _, _ = v.Head(key) }, "head of"},
		{MismatchEvents, 0, func(s *Store, _ View) { _, _, _ = s.Scrubber.Step(nil, nil, 8, noPause) }, "has no event"},
	} {
		for _, leader := range []bool{false, true} {
			h := newHistory(t)
			_, h.s = openSeparatingStore(t, vfs.NewMem(), NoHost, Options{Counts: counts.Options{RunKeys: 8}})
			for i := range 6 {
				h.put(fmt.Sprint("k", i), strings.Repeat("v", LargeRowBytes))
			}
			h.do(&Request{DeleteRange: &pb.DeleteRangeRequest{Key: []byte("k0")}})
			if done, err := h.s.damage(c.kind, key, c.variant); !done || err != nil {
				t.Fatalf("%s: damaged: %t, %v", c.kind, done, err)
			}
			h.s.damaged.Store(false)
			v := NewOverlay().Over(h.s.Latest())
			if !leader {
				v, _ = h.s.View(h.rev)
			}
			if got := violationOf(func() { c.read(h.s, v) }); !strings.Contains(got, c.want) {
				t.Errorf("%s, variant %d, leader %t: panic %q, want %q", c.kind, c.variant, leader, got, c.want)
			}
			_ = h.s.db.Close() // the panic has left iterators open
		}
	}
}

func TestInvariantsSampleLargeCounts(t *testing.T) {
	const keys, tries = 100_000, 40
	h := newHistory(t)
	effs := make([]Effect, keys)
	for i := range effs {
		effs[i] = Effect{Key: fmt.Appendf(nil, "k%06d", i), Sub: uint32(i), Version: 1}
	}
	h.apply(2, effs)
	h.s.counts.index.DamageForTesting(effs[0].Key, 0)
	v, found := NewOverlay().Over(h.s.Latest()), 0
	for range tries {
		if violationOf(func() { _, _ = v.Count(nil, nil) }) != "" {
			found++
		}
	}
	if want := tries * plainAllowance / keys; found < want || found > want+1 {
		t.Errorf("%d of %d wrong counts were found, want %d", found, tries, want)
	}
}
