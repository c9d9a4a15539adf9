package counts

import (
	"fmt"
	"slices"
	"testing"
)

func ends(start, end string) span {
	s := span{start: []byte(start)}
	if end != "" {
		s.end = []byte(end)
	}
	return s
}

func (s span) String() string { return fmt.Sprintf("%s-%s", s.start, s.end) }

func TestInvalidSpansCutASpan(t *testing.T) {
	for _, c := range []struct {
		open           []span
		s              span
		valid, invalid []span
	}{
		{nil, ends("a", "z"), []span{ends("a", "z")}, nil},
		{[]span{ends("p", "r"), ends("c", "e")}, ends("a", "z"),
			[]span{ends("a", "c"), ends("e", "p"), ends("r", "z")}, []span{ends("c", "e"), ends("p", "r")}},
		{[]span{ends("c", "m")}, ends("d", "e"), nil, []span{ends("d", "e")}},
		{[]span{ends("c", "m")}, ends("a", "m"), []span{ends("a", "c")}, []span{ends("c", "m")}},
		{[]span{ends("c", "m")}, ends("m", "n"), []span{ends("m", "n")}, nil},
		{[]span{ends("c", "")}, ends("a", ""), []span{ends("a", "c")}, []span{ends("c", "")}},
		{[]span{ends("c", "")}, ends("d", "e"), nil, []span{ends("d", "e")}},
		{[]span{ends("c", "h"), ends("e", "k")}, ends("a", "z"),
			[]span{ends("a", "c"), ends("k", "z")}, []span{ends("c", "h"), ends("h", "k")}},
	} {
		v := invalidSpans{open: c.open}
		valid, invalid := v.cut(c.s)
		if !slices.EqualFunc(valid, c.valid, span.equal) || !slices.EqualFunc(invalid, c.invalid, span.equal) {
			t.Errorf("%v cut along %v: valid %v, invalid %v; want %v and %v", c.s, c.open, valid, invalid, c.valid, c.invalid)
		}
		for _, part := range invalid {
			if !v.has(part.start) {
				t.Errorf("%v: %q is in the invalid %v", c.open, part.start, part)
			}
		}
		for _, part := range valid {
			if v.has(part.start) {
				t.Errorf("%v: %q is in the valid %v", c.open, part.start, part)
			}
		}
	}
}
