package watch

import (
	"fmt"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/mvcc/spans"
)

// matcher finds those of some spans that hold a key, each with what belongs to it:
// the groups of watchers, or those that ride in a read of history. Those of one key
// are found by hashing, all others by a search in a tree.
type matcher[T any] struct {
	keys  map[string]T
	spans spans.Tree[T]
}

func newMatcher[T any]() matcher[T] { return matcher[T]{keys: map[string]T{}} }

// get returns what belongs to a span, and whether the matcher has it.
func (m *matcher[T]) get(start, end []byte) (of T, ok bool) {
	if mvcc.IsOneKey(start, end) {
		of, ok = m.keys[string(start)]
		return of, ok
	}
	m.spans.Edit(start, end, 0, func(v T, found bool) (T, bool) {
		of, ok = v, found
		return v, found
	})
	return of, ok
}

// add adds a span that the matcher does not have.
func (m *matcher[T]) add(start, end []byte, of T) {
	if mvcc.IsOneKey(start, end) {
		m.keys[string(start)] = of
	} else {
		m.spans.Set(start, end, 0, of)
	}
}

// remove removes a span, which the matcher must have.
func (m *matcher[T]) remove(start, end []byte) {
	if mvcc.IsOneKey(start, end) {
		delete(m.keys, string(start))
	} else {
		m.spans.Delete(start, end, 0)
	}
}

// each calls fn for what belongs to every span that holds key. The order depends on
// nothing but what was added and removed: the key first, then spans in the tree's order.
func (m *matcher[T]) each(key []byte, fn func(T)) {
	if of, ok := m.keys[string(key)]; ok {
		fn(of)
	}
	m.spans.Stab(key, fn)
}

// alike are watchers of one group. Each knows its place, so that it leaves at once,
// however many there are: the last one takes its place.
type alike []*watcher

func (a alike) with(w *watcher) alike {
	w.place = len(a)
	return append(a, w)
}

func (a alike) without(w *watcher) alike {
	if w.place >= len(a) || a[w.place] != w {
		panic(fmt.Sprintf("watch: watcher %d of [%q, %q) is not at place %d of %d", w.id, w.start, w.end, w.place, len(a)))
	}
	end := len(a) - 1
	a[w.place] = a[end]
	a[w.place].place = w.place
	a[end] = nil
	return a[:end]
}
