package placementpb

import (
	"fmt"
	"strings"
	"testing"
)

func mustParse(t *testing.T, texts string) []*Label {
	labels, err := ParseLabels(strings.Fields(texts))
	if err != nil {
		t.Fatal(err)
	}
	return labels
}

func TestWhomARuleAdmits(t *testing.T) {
	n := &Node{}
	n.ChangeLabels(mustParse(t, "zone=east disk=nvme"))
	for _, c := range []struct {
		require, forbid string
		admits          bool
	}{
		{"", "", true}, {"zone=east disk=nvme", "", true}, {"zone=west zone=east", "", true}, {"", "zone=west", true},
		{"zone=east disk=hdd", "", false}, {"pool=a", "", false}, {"zone=east", "pool=a disk=nvme", false},
	} {
		if r := (&Rule{Require: mustParse(t, c.require), Forbid: mustParse(t, c.forbid)}); r.Admits(n) != c.admits {
			t.Errorf("%v: want admits = %t", r, c.admits)
		}
	}
}

func TestTheLongestPrefixWinsAndItsEndsAreBoundaries(t *testing.T) {
	var rules *Rules
	for _, prefix := range []string{"/a/b", "\xff", "/a", "/b"} {
		rules = rules.With(&Rule{Name: prefix, Prefix: []byte(prefix)})
	}
	for key, want := range map[string]string{"": DefaultRule, "/a": "/a", "/a/b/c": "/a/b", "/a/c": "/a", "/c": DefaultRule, "\xff\xff": "\xff"} {
		if got := rules.For([]byte(key)).Name; got != want {
			t.Errorf("%q has the rule %q, want %q", key, got, want)
		}
	}
	if got, want := fmt.Sprintf("%q", rules.Boundaries()), `["/a" "/a/b" "/a/c" "/b" "/c" "\xff"]`; got != want {
		t.Errorf("the boundaries are %s, want %s", got, want)
	}
}

func TestBadLabelsAreRefused(t *testing.T) {
	for _, text := range []string{"", "pool", "pool=", "=x", "a b=c", "pool=a\nb", "pool=\xff", "pool=" + strings.Repeat("x", 254)} {
		if _, err := ParseLabels([]string{text}); err == nil {
			t.Errorf("%q is taken", text)
		}
	}
}
