package main

import (
	"slices"
	"strings"
	"testing"
)

func TestKeysFilesAsPeopleSaveThem(t *testing.T) {
	ab := []string{"/a", "/b"}
	for _, tc := range []struct {
		content string
		hex     bool
		keys    []string // nil: the command fails and splits nothing
		stderr  string
	}{
		{content: "\ufeff/a\r\n/b\r\n", keys: ab},
		{content: "/a\n\ufeff/b", keys: ab}, // two files joined
		{content: "/a\r/b\r", keys: ab},
		{content: "/a\r\r\n \t\n\u00a0\n/b\n\x1a", keys: ab},
		{content: "\xff\xfe/\x00a\x00\r\x00\n\x00/\x00b\x00", keys: ab},
		{content: "\xfe\xff\x00/\x00a\x00\n\x00/\x00b", keys: ab},
		{content: " 2f61 \r\n2F62\t", hex: true, keys: ab},
		{content: "\ufeff/a\xff\n/b", keys: []string{"/a\xff", "/b"}},
		{content: "\xff\xfe/\x00a\x00\n\x00/\x00\x00\xd8", stderr: "invalid character"},
		{content: "/a\r\n\r\n/b \r\n", stderr: `line 3: "/b " ends with`},
		{content: "/a\r\t/b", stderr: `line 2: "\t/b" begins with`},
		{content: "\r\n", stderr: "has no keys"},
		{content: "/a\u200b", stderr: "line 1"},
		{content: "/\x00a\x00\n\x00", stderr: "line 1: has a zero byte"},
		{content: "2f61\nxyz", hex: true, stderr: "line 2"},
		{content: "/a\n" + strings.Repeat("x", maxKeyLine+1), stderr: "line 2"},
		{content: "# keys\n/a", keys: []string{"# keys", "/a"}, stderr: "line 1"},
		{content: "/a\n\"/b\"", keys: []string{`"/b"`, "/a"}, stderr: "line 2"},
	} {
		f := newFakeAdmin()
		args := []string{"range", "split", "--endpoints", listenAdmin(t, f), "--keys-file", "-"}
		if tc.hex {
			args = append(args, "--hex")
		}
		code, _, stderr := execute(t, tc.content, args...)
		var keys []string
		for _, d := range f.ranges[1:] {
			keys = append(keys, string(d.Start))
		}
		if !slices.Equal(keys, tc.keys) || (code == exitUsage) != (tc.keys == nil) ||
			!strings.Contains(stderr, tc.stderr) || (stderr == "") != (tc.stderr == "") {
			t.Errorf("%.40q: code %d, keys %q, stderr %.200q", tc.content, code, keys, stderr)
		}
	}
}
