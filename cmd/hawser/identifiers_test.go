package main

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

func TestAPrintedKeyIsReadBack(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	pieces := []string{"/", "a", `"`, `\`, "\x00", "\xff", "é", "\u200b", " ", "\n", `"..."`}
	for range 2000 {
		var key []byte
		for range random.IntN(70) {
			key = append(key, pieces[random.IntN(len(pieces))]...)
		}
		text := adminpb.KeyText(key)
		got, err := keysQuoted.decode(text)
		if shortened := len(key) > 96; shortened != (err != nil) || !shortened && string(got) != string(key) {
			t.Fatalf("%s is read as %q, %v", text, got, err)
		}
		if got, err := keysInBase64.decode(base64.StdEncoding.EncodeToString(key)); err != nil || string(got) != string(key) {
			t.Fatalf("%s in base64 is read as %q, %v", text, got, err)
		}
	}
	for _, plain := range []string{`/a\x00`, `"a`, `'a'`, "`a`", `"a"/b`} {
		if got, err := keysQuoted.decode(plain); err == nil {
			t.Errorf("%s is read as the quoted key %q", plain, got)
		}
	}
}

func TestQuotesArePartOfAKeyByDefault(t *testing.T) {
	for _, tc := range []struct {
		input, want string
		args        []string
		warns       bool
	}{
		{args: []string{`"/a"`}, want: `"/a"`, warns: true},
		{args: []string{`"a"..."b"`}, want: `"a"..."b"`, warns: true},
		{args: []string{`"a"/b`}, want: `"a"/b`},
		{args: []string{`"/a"`, "--key-format=raw"}, want: `"/a"`},
		{args: []string{`"/a\xff"`, "--key-format=quoted"}, want: "/a\xff"},
		{args: []string{"--keys-file=-"}, input: `"/a\xff"`, want: `"/a\xff"`, warns: true},
		{args: []string{"--keys-file=-", "--key-format=quoted"}, input: ` "/a\xff " `, want: "/a\xff "},
	} {
		f := newFakeAdmin()
		code, _, stderr := execute(t, tc.input, append([]string{"range", "split", "--endpoints", listenAdmin(t, f)}, tc.args...)...)
		got := string(f.ranges[len(f.ranges)-1].Start)
		if code != 0 || got != tc.want || strings.Contains(stderr, "--key-format quoted") != tc.warns {
			t.Errorf("%q with input %q: exit code %d, key %q, stderr %q", tc.args, tc.input, code, got, stderr)
		}
	}
}

func TestANodesOwnNameComesBeforeAQuotedOne(t *testing.T) {
	nodes := []*adminpb.NodeInfo{{NodeId: 1, Name: "a"}, {NodeId: 2, Name: `"a"`}, {NodeId: 3, Name: "b"}}
	for text, want := range map[string]uint64{"a": 1, `"a"`: 2, `"b"`: 3} {
		if got, err := nodeOf(text, nodes); err != nil || got != want {
			t.Errorf("%s is node %d, %v", text, got, err)
		}
	}
}

// An unset shell variable must not remove a member that has no name yet.
func TestAnEmptyNameIsNoNode(t *testing.T) {
	if id, err := nodeOf("", []*adminpb.NodeInfo{{NodeId: 1, Name: "a"}, {NodeId: 2}}); !exitCodeIs(err, exitUsage) {
		t.Errorf("it is node %d, %v", id, err)
	}
}

func TestCommandsAcceptWhatOthersPrint(t *testing.T) {
	t.Parallel()
	asRoot := startWithUsers(t, "/a\xff/k")
	run := func(line string, code int, want string) string {
		t.Helper()
		got, out, errs := execute(t, "", append(strings.Fields(line), asRoot...)...)
		if got != code || !strings.Contains(strings.Join(strings.Fields(out+errs), " "), want) {
			t.Errorf("%s: exit code %d and %q, want %d and %q", line, got, out+errs, code, want)
		}
		return out
	}
	decode := func(text string, into any) {
		t.Helper()
		if err := json.Unmarshal([]byte(text), into); err != nil {
			t.Fatal(err)
		}
	}

	var nodes nodesJSON
	decode(run("node list -o json", 0, ""), &nodes)
	for _, form := range []string{"%d", "%x"} {
		run("node undrain "+fmt.Sprintf(form, nodes.Nodes[0].ID), 0, "can hold ranges")
	}

	const quoted, encoded = `"/a\xff/"`, "L2H/Lw=="
	run("usage", 0, quoted)
	run("usage --key-format quoted "+quoted, 0, `"/a\xff/k"`)
	run("usage --key-format base64 "+encoded, 0, `"/a\xff/k"`)
	run("usage --key-format base64 ?", exitUsage, "not in base64")
	run("top --key-format base64 "+encoded, 0, "")
	run("quota set --keys 5 -o json --key-format quoted "+quoted, 0, encoded)
	run("quota list --key-format base64 "+encoded, 0, quoted)
	run("quota remove --key-format quoted "+quoted, 0, "Removed the quota of "+quoted)
	run(`quota set --keys 5 "q"`, 0, `"\"q\""`)
	run(`quota remove --key-format quoted "\"q\""`, 0, "Removed")
	run("range split -o json --key-format quoted "+quoted, 0, encoded)
	run("range split --key-format base64 "+encoded, exitBoundary, quoted)
	run(`range split --key-format quoted "a"..."b"`, exitUsage, "shortened")
	run(`limit set --key-format quoted "alice" --leases 1`, 0, `1 "alice"`)
	run(`limit remove "alice"`, exitNotFound, `user "\"alice\"" does not exist`)
	run(`limit remove --key-format quoted "alice"`, 0, `Removed the limits of "alice"`)

	var file struct{ Backup, File string }
	location := filepath.Join(t.TempDir(), "backups")
	decode(run("backup create -o json "+location, 0, ""), &file)
	run(`tenant create a --key-format quoted --prefix "/t\x00/" --users "alice"`, 0, `1 a "/t\x00/"`)
	run("backup restore "+location+" --backup "+file.File+" --allow-exposed-keys --to-tenant 1 --key-format quoted --prefix "+quoted, 0, "written: 1")

	run("tenant list 1", 0, "1 a ")
	run("tenant set 1 --leases 3", 0, "1 a ")
	run("tenant list id:9", exitNotFound, "no tenant with the ID 9")
	run("tenant remove 1", exitNotFound, "give its name or id:1")
	run("tenant abandon 1", exitNotFound, "give its name or id:1")
	run("tenant create 1 --prefix /one/", 0, `2 1 "/one/"`)
	run("tenant list 1", 0, `2 1 "/one/"`)
	run("tenant list 2", exitNotFound, "id:2")
	run("tenant remove id:1", 0, "Removed tenant a")
}
