package past

import (
	"bytes"
	"slices"
	"sort"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/internal/kube"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// maxSpans bounds the spans that are described and watched one by one.
const maxSpans = 16

// Keys are those that any of the selectors has, and none of the exclusions.
type Keys struct {
	Selectors  []Selector
	Exclusions []Pattern
}

// Selector is a set of keys.
type Selector interface {
	includes(key []byte) bool
	// next returns the lowest key from one on that the set may have. It reports false if there is none.
	next(from []byte) ([]byte, bool)
	// spans cover the set. exact means that they have no other keys.
	spans() (_ []span, exact bool)
}

type span = rangepb.Span

func successor(key []byte) []byte { return slices.Concat(key, []byte{0}) }

// nextIn implements Selector's next for the keys of a span.
func nextIn(s span, from []byte) ([]byte, bool) {
	if bytes.Compare(from, s.Start) < 0 {
		return s.Start, true
	}
	return from, s.Contains(from)
}

// interval returns the key and the range end of a request.
func interval(s span) (key, end []byte) {
	if key, end = s.Start, s.End; len(key) == 0 {
		key = []byte{0}
	}
	if end == nil {
		end = []byte{0}
	} else if bytes.Equal(end, successor(key)) {
		end = nil
	}
	return key, end
}

// Prefix selects the keys that begin with it.
type Prefix []byte

func (p Prefix) includes(key []byte) bool        { return bytes.HasPrefix(key, p) }
func (p Prefix) next(from []byte) ([]byte, bool) { return nextIn(rangepb.PrefixSpan(p), from) }
func (p Prefix) spans() ([]span, bool)           { return []span{rangepb.PrefixSpan(p)}, true }

// keyList ascends.
type keyList [][]byte

// List selects some keys, which it sorts in place.
func List(keys ...[]byte) Selector {
	slices.SortFunc(keys, bytes.Compare)
	return keyList(slices.CompactFunc(keys, bytes.Equal))
}

func (l keyList) includes(key []byte) bool {
	_, found := slices.BinarySearchFunc(l, key, bytes.Compare)
	return found
}

func (l keyList) next(from []byte) ([]byte, bool) {
	if i, _ := slices.BinarySearchFunc(l, from, bytes.Compare); i < len(l) {
		return l[i], true
	}
	return nil, false
}

func (l keyList) spans() (all []span, _ bool) {
	for _, key := range l {
		all = append(all, rangepb.SpanOf(key, nil))
	}
	return all, true
}

// Pattern selects the keys that match it, and those below them: that go on after a slash.
type Pattern struct {
	// parts are the literal bytes around the wildcards, and below those of the keys below a match.
	parts, below [][]byte
}

// NewPattern reads a text in which * stands for any bytes, also slashes. \* is an asterisk, and \\ a backslash.
func NewPattern(text []byte) Pattern {
	parts := [][]byte{nil}
	for i := 0; i < len(text); i++ {
		if text[i] == '*' {
			parts = append(parts, nil)
			continue
		}
		if text[i] == '\\' && i+1 < len(text) && (text[i+1] == '*' || text[i+1] == '\\') {
			i++
		}
		parts[len(parts)-1] = append(parts[len(parts)-1], text[i])
	}
	last := len(parts) - 1
	below := append(slices.Clone(parts), nil)
	below[last] = slices.Concat(bytes.TrimSuffix(parts[last], []byte("/")), []byte("/"))
	return Pattern{parts, below}
}

func (p Pattern) includes(key []byte) bool { return matches(p.parts, key) || matches(p.below, key) }
func (p Pattern) next(from []byte) ([]byte, bool) {
	return nextIn(rangepb.PrefixSpan(p.parts[0]), from)
}
func (p Pattern) spans() ([]span, bool) { return []span{rangepb.PrefixSpan(p.parts[0])}, false }

// matches reports whether a key consists of the parts, with any bytes between them.
func matches(parts [][]byte, key []byte) bool {
	rest, ok := bytes.CutPrefix(key, parts[0])
	if len(parts) == 1 || !ok {
		return ok && len(rest) == 0
	}
	for _, part := range parts[1 : len(parts)-1] {
		if _, rest, ok = bytes.Cut(rest, part); !ok {
			return false
		}
	}
	return bytes.HasSuffix(rest, parts[len(parts)-1])
}

// Namespace selects a Kubernetes namespace and its objects.
type Namespace struct {
	Root kube.Root
	Name string
}

func (n Namespace) key() []byte { return n.Root.Namespace(n.Name) }

// within returns the keys of the namespace in a resource's directory.
func (n Namespace) within(directory []byte) span {
	if own := n.key(); bytes.Equal(directory, n.Root.Directory(own)) {
		return rangepb.SpanOf(own, nil)
	}
	return rangepb.PrefixSpan(slices.Concat(directory, []byte(n.Name+"/")))
}

func (n Namespace) includes(key []byte) bool {
	directory := n.Root.Directory(key)
	return directory != nil && n.within(directory).Contains(key)
}

// next skips the other namespaces of each resource.
func (n Namespace) next(from []byte) ([]byte, bool) {
	if directory := n.Root.Directory(from); directory != nil {
		if first, ok := nextIn(n.within(directory), from); ok {
			return first, true
		}
		from = rangepb.PrefixSpan(directory).End
	}
	return nextIn(rangepb.PrefixSpan([]byte(n.Root)), from)
}

func (n Namespace) spans() ([]span, bool) { return []span{rangepb.PrefixSpan([]byte(n.Root))}, false }

// Includes reports whether a key is among the keys.
func (k Keys) Includes(key []byte) bool {
	return slices.ContainsFunc(k.Selectors, func(s Selector) bool { return s.includes(key) }) &&
		!slices.ContainsFunc(k.Exclusions, func(p Pattern) bool { return p.includes(key) })
}

// One returns the key, or nil unless exactly one is selected.
func (k Keys) One() []byte {
	if l, ok := k.only().(keyList); ok && len(l) == 1 && k.Includes(l[0]) {
		return l[0]
	}
	return nil
}

// only returns nil unless there is exactly one selector.
func (k Keys) only() Selector {
	if len(k.Selectors) != 1 {
		return nil
	}
	return k.Selectors[0]
}

// next returns the lowest key from one on that may be among the keys.
func (k Keys) next(from []byte) (lowest []byte, found bool) {
	for _, s := range k.Selectors {
		if first, ok := s.next(from); ok && (!found || bytes.Compare(first, lowest) < 0) {
			lowest, found = first, true
		}
	}
	return lowest, found
}

// cover has some keys in at most maxSpans spans, which ascend and do not touch.
type cover struct {
	spans []span
	// exact means that the spans have no other keys.
	exact bool
}

// cover joins the spans whose keys have most in common, since a user who may read those is likely to be allowed
// to read what lies between them.
func (k Keys) cover() cover {
	var all []span
	exact := len(k.Exclusions) == 0
	for _, s := range k.Selectors {
		spans, isExact := s.spans()
		all, exact = append(all, spans...), exact && isExact
	}
	if all = rangepb.Union(all); len(all) <= maxSpans {
		return cover{all, exact}
	}
	shared := make([]int, len(all)) // with the span before
	for i := 1; i < len(all); i++ {
		a, b := all[i-1].Start, all[i].Start
		shared[i] = sort.Search(min(len(a), len(b)), func(n int) bool { return !bytes.Equal(a[:n+1], b[:n+1]) })
	}
	least := slices.Sorted(slices.Values(shared[1:]))[maxSpans-1]
	joined := []span{all[0]}
	for i := 1; i < len(all); i++ {
		if shared[i] >= least {
			joined[len(joined)-1].End = all[i].End
		} else {
			joined = append(joined, all[i])
		}
	}
	return cover{spans: joined}
}

// inBackup returns keys that include the cover's, for a search among backups.
func (c cover) inBackup() backup.Keys {
	return backup.Keys{Start: c.spans[0].Start, End: c.spans[len(c.spans)-1].End}
}
