package online

import (
	"bytes"
	"slices"
	"testing"

	"github.com/hawser-kv/hawser/internal/access"
)

func TestSavedGrantsCoverWhatTheMovedKeysWill(t *testing.T) {
	words := []string{"", "a", "b", "b\x00", "ba", "bb", "b\xff", "c", "\xff"}
	covers := func(grants []access.Grant, key []byte) bool {
		return len(grants) > 0 && bytes.Compare(grants[0].Start, key) <= 0 && (grants[0].End == nil || bytes.Compare(key, grants[0].End) < 0)
	}
	for i, n := 0, len(words); i < n*n*n*n*n; i++ {
		rest := i
		next := func() []byte {
			word := words[rest%n]
			rest /= n
			return append([]byte(nil), word...)
		}
		m, grants := move{next(), next()}, []access.Grant{{Start: next(), End: next()}}
		if key := slices.Concat(m.from, next()); covers(m.savedGrants(grants), key) != covers(grants, m.key(key)) {
			t.Fatalf("key %q, moved by %q, and a grant from %q to %q", key, m, grants[0].Start, grants[0].End)
		}
	}
}
