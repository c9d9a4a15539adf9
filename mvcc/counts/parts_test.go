package counts

import (
	"fmt"
	"runtime"
	"testing"
	"weak"
)

const listedRunKeys = 4

// listedIndex has full runs of ascending keys. Each run was offered a list of its keys, in order.
type listedIndex struct {
	*Index
	t  *testing.T
	m  *model
	at Reading
}

func listedKey(run, i int) []byte { return fmt.Appendf(nil, "k%06d.%d", run, i) }

func newListedIndex(t *testing.T, runs int) *listedIndex {
	x := &listedIndex{Index: New(Options{RunKeys: listedRunKeys}), t: t, m: newModel(), at: Reading{Thresholds: noThresholds{}, Revision: 1}}
	for run := range runs {
		for i := range listedRunKeys {
			x.change(Change{Key: listedKey(run, i), Delta: +1})
		}
		x.offer(run)
	}
	return x
}

func (x *listedIndex) change(c Change) {
	x.at.Revision++
	if c.Live == nil {
		x.m.add(string(c.Key), x.at.Revision, int64(c.Delta))
	}
	apply(x.t, x.Index, nil, x.at.Revision, c)
}

func (x *listedIndex) offer(run int) {
	part := Part{Start: listedKey(run, 0), End: append(listedKey(run, listedRunKeys-1), 0)}
	for i := range listedRunKeys {
		if key := listedKey(run, i); x.m.live(string(key)) {
			part.Keys = append(part.Keys, key)
		}
	}
	x.Remember(part, x.at)
}

func (x *listedIndex) listed(run int) bool {
	part, _ := x.NextPart(listedKey(run, 0), nil, x.at)
	return part.Listed
}

// listDrops are the events that drop the list of run 1.
var listDrops = map[string]func(x *listedIndex) error{
	"churn": func(x *listedIndex) error {
		for range listRoomBytes / keyOverheadBytes {
			x.change(Change{Key: listedKey(1, 1), Delta: -1})
			x.change(Change{Key: listedKey(1, 1), Delta: +1})
		}
		return nil
	},
	"span deletion": func(x *listedIndex) error {
		x.change(Change{Key: listedKey(1, 1), End: listedKey(1, 2), Live: func(_, _ []byte) (int64, error) { return 1, nil }})
		x.m.add(string(listedKey(1, 1)), x.at.Revision, -1)
		return nil
	},
	"split": func(x *listedIndex) error { return x.Cut(listedKey(1, 2), x.m) },
	"snapshot": func(x *listedIndex) error {
		err := x.Reset(listedKey(1, 0), listedKey(2, 0), x.m)
		x.at.Resets = x.Resets()
		return err
	},
	"merge": func(x *listedIndex) error {
		x.mu.dir.merge(span{}, 2*listedRunKeys)
		return nil
	},
	"compaction": func(x *listedIndex) error {
		x.Forget(x.at.Revision)
		return nil
	},
}

func TestFullCacheRefusesListsUntilOneIsDropped(t *testing.T) {
	const last = maxListedBytes / listRoomBytes
	for name, drop := range listDrops {
		t.Run(name, func(t *testing.T) {
			x := newListedIndex(t, last+1)
			if !x.listed(0) || !x.listed(1) || x.listed(last) {
				t.Fatalf("oldest listed: %t, newest: %t", x.listed(0), x.listed(last))
			}
			if !x.ListsFull() {
				t.Error("scans would still collect keys")
			}
			if err := drop(x); err != nil {
				t.Fatal(err)
			}
			x.offer(last)
			if x.listed(1) || !x.listed(last) {
				t.Errorf("dropped list is listed: %t, new list: %t", x.listed(1), x.listed(last))
			}
			x.check(t)
		})
	}
}

func TestRunIsListedAgainAfterASpanDeletion(t *testing.T) {
	x := newListedIndex(t, 3)
	if err := listDrops["span deletion"](x); err != nil {
		t.Fatal(err)
	}
	x.offer(1)
	if part, _ := x.NextPart(listedKey(1, 0), nil, x.at); !part.Listed || len(part.Keys) != listedRunKeys-1 {
		t.Errorf("listed: %t, keys %q", part.Listed, part.Keys)
	}
}

func TestKeyListDoesNotRetainADiscardedRun(t *testing.T) {
	for _, name := range []string{"split", "snapshot"} {
		x := newListedIndex(t, 3)
		_, r := x.mu.dir.run(listedKey(1, 0))
		discarded := weak.Make(r)
		if err := listDrops[name](x); err != nil {
			t.Fatal(err)
		}
		runtime.GC()
		if discarded.Value() != nil {
			t.Errorf("the run is reachable after a %s", name)
		}
		runtime.KeepAlive(x)
	}
}

// A run may be split between a scan and its call of Remember. The creations in the second half
// would never reach a list of the first.
func TestKeyListStaysWithinItsRun(t *testing.T) {
	x := New(Options{RunKeys: 1})
	if err := x.Apply(nil, 2, []Change{{Key: []byte("a"), Delta: +1}, {Key: []byte("c"), Delta: +1}}); err != nil {
		t.Fatal(err)
	}
	at := Reading{Thresholds: noThresholds{}, Revision: 2}
	x.Remember(Part{Start: []byte("a"), Keys: [][]byte{[]byte("a"), []byte("c")}}, at)
	if part, _ := x.NextPart([]byte("a"), nil, at); part.Listed || string(part.End) != "a\x00" {
		t.Errorf("got %+v", part)
	}
}
