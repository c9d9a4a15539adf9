package past

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/hawser-kv/hawser/internal/kube"
)

func TestSelectorsIncludeWhatUsersMean(t *testing.T) {
	shop, specs := Namespace{kube.DefaultRoot, "shop"}, Namespace{kube.DefaultRoot, "specs"}
	for _, c := range []struct {
		selector Selector
		in, out  []string
	}{
		{NewPattern([]byte("/registry/*/shop/*")), []string{"/registry/pods/shop/a", "/registry/services/specs/shop/a"}, []string{"/registry/namespaces/shop", "/registry/pods/shops/a"}},
		{NewPattern([]byte("/app/tmp")), []string{"/app/tmp", "/app/tmp/a/b"}, []string{"/app/tmp2", "/app/"}},
		{NewPattern([]byte("/app/tmp/")), []string{"/app/tmp/", "/app/tmp/a"}, []string{"/app/tmp", "/app/tmp2"}},
		{NewPattern([]byte("a*ab*b")), []string{"aabb", "a\xffab\x00b", "aabb/c"}, []string{"aab", "abb", "aabbc"}},
		{NewPattern([]byte(`a\*\\*`)), []string{`a*\`, `a*\b`}, []string{`ab\`, "a*"}},
		{shop, []string{"/registry/namespaces/shop", "/registry/pods/shop/a", "/registry/services/specs/shop/a", "/registry/example.com/widgets/shop/a"},
			[]string{"/registry/namespaces/shop2", "/registry/pods/other/shop", "/registry/example.com/shop/a", "/registry/clusterroles/shop", "/other/pods/shop/a"}},
		{specs, []string{"/registry/services/specs/specs/a"}, []string{"/registry/services/specs/shop/a"}},
	} {
		for _, key := range slices.Concat(c.in, c.out) {
			if got := c.selector.includes([]byte(key)); got != slices.Contains(c.in, key) {
				t.Errorf("%q includes %q: %v", c.selector, key, got)
			}
		}
	}
}

// The cover and the skips lose no key that a test of each key finds.
func TestShortcutsKeepEverySelectedKey(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 0))
	draw := func(parts ...string) (key []byte) {
		key = []byte("/r/")
		for range random.IntN(7) {
			key = append(key, parts[random.IntN(len(parts))]...)
		}
		return key
	}
	key := func() []byte { return draw("a", "n", "n/", "/", "a.b/", "namespaces/", "services/", "\xff", "\x00") }
	pattern := func() Pattern { return NewPattern(draw("a", "n", "/", "*")) }
	selected := 0
	for range 300 {
		var keys Keys
		for range 1 + random.IntN(3) {
			var listed [][]byte
			for range 1 + random.IntN(60) {
				listed = append(listed, key())
			}
			keys.Selectors = append(keys.Selectors, []Selector{Prefix(key()), pattern(), List(listed...), Namespace{"/r/", "n"}}[random.IntN(4)])
		}
		if random.IntN(3) == 0 {
			keys.Exclusions = []Pattern{pattern()}
		}
		cover := keys.cover()
		if len(cover.spans) > maxSpans {
			t.Fatalf("%d spans", len(cover.spans))
		}
		for range 300 {
			k, from := key(), key()
			spans := 0
			for _, s := range cover.spans {
				if s.Contains(k) {
					spans++
				}
			}
			if !keys.Includes(k) {
				if cover.exact && spans > 0 {
					t.Fatalf("the exact cover of %q has %q", keys, k)
				}
				continue
			}
			selected++
			next, ok := keys.next(from)
			if spans != 1 || bytes.Compare(from, k) <= 0 && (!ok || bytes.Compare(next, k) > 0 || bytes.Compare(next, from) < 0) {
				t.Fatalf("%q has %q in %d spans, and goes from %q to %q", keys, k, spans, from, next)
			}
		}
	}
	if selected < 1000 {
		t.Errorf("only %d keys were selected", selected)
	}
}
