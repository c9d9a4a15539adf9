package counts

import (
	"cmp"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// lagging is an index whose ranges are behind the floor of every checkpoint.
type lagging struct {
	t      *testing.T
	x      *Index
	engine *engine
	keys   *model
	events []keyChange
}

const laggingRunKeys = 4

func (l *lagging) commit(stage func(b *pebble.Batch) error) {
	l.t.Helper()
	b := l.engine.db.NewBatch()
	defer func() { _ = b.Close() }()
	if err := stage(b); err != nil {
		l.t.Fatal(err)
	}
	if err := b.Commit(pebble.NoSync); err != nil {
		l.t.Fatal(err)
	}
}

func (l *lagging) create(rev int64, keys ...string) {
	for i, key := range keys {
		rev := rev + int64(i)
		l.commit(func(b *pebble.Batch) error { return l.x.Apply(b, rev, []Change{{Key: []byte(key), Delta: 1}}) })
		l.keys.add(key, rev, 1)
		l.events = append(l.events, keyChange{[]byte(key), rev, 1})
	}
}

func (l *lagging) split(key string) {
	l.commit(func(b *pebble.Batch) error { return l.x.EnsureBoundary(b, []byte(key), l.keys) })
}

func (l *lagging) checkpoint() { l.engine.checkpoint(l.t, l.x, 1000, false) }

// restart loads the index again without a checkpoint, and compares its counts with the keys.
func (l *lagging) restart() {
	l.t.Helper()
	x, from, err := Load(l.engine.db, l.x.Forgotten(), Options{RunKeys: laggingRunKeys})
	if err != nil {
		l.t.Fatal(err)
	}
	slices.SortFunc(l.events, func(a, b keyChange) int { return cmp.Compare(a.rev, b.rev) })
	for _, e := range l.events {
		if e.rev >= from {
			apply(l.t, x, nil, e.rev, Change{Key: e.key, Delta: int(e.delta)})
		}
	}
	l.commit(func(b *pebble.Batch) error { return x.Recover(b, l.keys) })
	l.x = x
	x.check(l.t)
	if got, want := mustCount(l.t, x, nil, nil, newest, l.keys), l.keys.count(nil, nil, newest); got != want {
		l.t.Errorf("%d keys are counted, want %d", got, want)
	}
}

func TestLateChangesSurviveACrash(t *testing.T) {
	for name, before := range map[string]func(*lagging){
		"the left half writes before the boundary is made": func(l *lagging) {
			l.checkpoint()
			l.create(5, "a")
			l.split("m")
			l.create(4, "x")
		},
		"the boundary cuts the keys of a run": func(l *lagging) {
			l.create(2, "b", "y")
			l.checkpoint()
			l.create(5, "a")
			l.split("m")
			l.create(4, "x")
		},
		"a checkpoint comes between that write and the boundary": func(l *lagging) {
			l.create(5, "a")
			l.checkpoint()
			l.split("m")
			l.create(4, "x")
		},
		"the halves merge again before the next checkpoint": func(l *lagging) {
			l.create(5, "a")
			l.checkpoint()
			l.split("m")
			l.create(4, "x")
			l.commit(func(b *pebble.Batch) error { return l.x.ReleaseBoundary(b, []byte("m")) })
		},
		"the other half wrote before an earlier crash": func(l *lagging) {
			l.checkpoint()
			l.split("m")
			l.create(9, "x")
			l.restart()
			l.create(6, "a")
		},
		"a stored run has grown downwards": func(l *lagging) {
			l.create(2, "a", "b", "c", "d", "x")
			l.checkpoint()
			l.create(10, "m", "y")
		},
		"stored runs were merged": func(l *lagging) {
			l.split("m")
			l.commit(func(b *pebble.Batch) error { return l.x.ReleaseBoundary(b, []byte("m")) })
			l.checkpoint()
			l.x.Forget(1)
			l.create(10, "x")
		},
	} {
		t.Run(name, func(t *testing.T) {
			l := &lagging{t: t, x: New(Options{RunKeys: laggingRunKeys}), engine: openEngine(t, vfs.NewMem()), keys: newModel()}
			defer func() { _ = l.engine.db.Close() }()
			before(l)
			l.restart()
			l.restart()
		})
	}
}
