package main

import (
	"os"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/internal/kube"
	"github.com/hawser-kv/hawser/tests/support/kubevalue"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// putStored puts a value that kube-apiserver wrote.
func (r *undoRig) putStored(key, name string) (value string, revision int64) {
	data, err := os.ReadFile("../../internal/kubeobject/testdata/" + name + ".value")
	r.check(nil, err)
	return string(data), r.put(key, string(data))
}

func TestListingsShowObjectsAsText(t *testing.T) {
	r := newUndoRig(t, testcluster.Options{})
	r.putStored("web", "deployment")
	scaled, _ := r.putStored("web", "deployment-scaled")
	r.expect(0, `\n    -  replicas: 3\n    \+  replicas: 5\n`, "history", "web", "--diff", "--limit", 1)
	r.expect(0, `\n    kind: Deployment\n.*\n      replicas: 3\n.*\n      replicas: 5\n`, "changes", "web", "--since", 1, "--values")
	if got := r.changes("history", "web", "--values")[0]; string(got.Value) != scaled || got.ValueHidden {
		t.Errorf("the JSON has %+v", got)
	}

	const hostile = "\x1b[2J\r\u009b\u202e\xff\n9  forged"
	r.put("odd", string(kubevalue.Protobuf(kube.Object{APIVersion: "v1", Kind: hostile, Name: hostile}, strings.ToValidUTF8(hostile, ""))))
	r.put("odd", "k8s:enc:\x1b[2J:\r:")
	r.put("odd", "[\"\u009b\u202e\"]")
	for _, flag := range []string{"--values", "--diff"} {
		if out := r.expect(0, "forged", "history", "odd", flag); strings.ContainsAny(out, "\x1b\r\u009b\u202e") || strings.Contains(out, "\n9  forged") {
			t.Errorf("%s prints %q", flag, out)
		}
	}
}

func TestListingsHideSecrets(t *testing.T) {
	r := newUndoRig(t, testcluster.Options{})
	r.putStored("db", "secret")
	rotated, _ := r.putStored("db", "secret-rotated")
	for _, args := range [][]any{{"history", "db", "--values"}, {"history", "db", "--diff"}, {"changes", "db", "--since", 1, "--values"}} {
		for _, format := range []string{"table", "json"} {
			if out := r.expect(0, "hidden", append(args, "-o", format)...); strings.Contains(out, "-example") || strings.Contains(out, `"value"`) {
				t.Errorf("%v prints:\n%s", args, out)
			}
		}
		r.expect(0, "other-example", append(args, "--show-secrets")...)
	}
	if got := r.changes("history", "db", "--values", "--show-secrets")[0]; string(got.Value) != rotated || got.ValueHidden {
		t.Errorf("the JSON has %+v", got)
	}
}

func TestOneVersionIsWrittenRaw(t *testing.T) {
	r := newUndoRig(t, testcluster.Options{})
	before := r.put("other", "")
	binary, first := r.putStored("k", "secret")
	between := r.put("other", "")
	empty := r.put("k", "")
	deleted := r.del("k")
	last := r.put("k", `{"a":1}`)
	for until, want := range map[int64]string{first: binary, between: binary, empty: "", last: `{"a":1}`} {
		if code, stdout, stderr := r.exec("history", "k", "--raw", "--until", until); code != 0 || stdout != want {
			t.Errorf("at revision %d: code %d, %q, %s", until, code, stdout, stderr)
		}
	}
	r.expect(0, `^{"a":1}$`, "history", "k", "--raw")
	r.expect(exitNotFound, "^Error: .* deleted at revision 6; .* --until r5", "history", "k", "--raw", "--until", revisionText(deleted))
	r.expect(exitNotFound, "^Error: .* has no version up to", "history", "k", "--raw", "--until", revisionText(before))
	for _, flag := range []string{"--diff", "--values", "--limit=2", "--since=1", "-o=json"} {
		r.expect(exitUsage, "--raw writes one value", "history", "k", "--raw", flag)
	}
	r.compact()
	r.expect(exitNotFound, "^Error: .*compacted", "history", "k", "--raw", "--until", revisionText(first))

	if isPlainText(binary) || isPlainText("\x1b[2J") || !isPlainText("größe\n\tzwei\n") {
		t.Error("a terminal would get the wrong values")
	}
}

func TestRawTakesNoOlderVersionForOneThatIsLost(t *testing.T) {
	r, dir := newUndoRig(t, testcluster.Options{}), t.TempDir()
	saved := r.put("k", "saved")
	r.expect(0, "", "backup", "create", dir)
	lost := r.put("k", "lost")
	r.put("k", "live")
	r.put("other", "")
	r.compact()
	r.expect(0, "^live$", "history", "k", "--raw")
	r.expect(0, "^saved", "history", "k", "--raw", "--until", saved, "--backups", dir)
	r.expect(exitNotFound, "^Error: .*compacted", "history", "k", "--raw", "--until", revisionText(lost), "--backups", dir)
}
