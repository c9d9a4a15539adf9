package main

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

const twoRecords = `{"key":"/p/a","value":"é\n"}` + "\n" + `{"key_base64":"L3Av/w==","value_base64":"gA=="}` + "\n"

var twoValues = map[string]string{"/p/a": "é\n", "/p/\xff": "\x80"}

func fileWith(t *testing.T, text string) string {
	path := filepath.Join(t.TempDir(), "input")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestExportEqualsTheImportedFile(t *testing.T) {
	r := newUndoRig(t, testcluster.Options{})
	r.put("/other", "")
	r.expect(0, `^Imported 2 records \(written: 2, unchanged: 0, kept: 0\)\n.*loading.*100%`, "import", fileWith(t, twoRecords))
	r.wantValues("/p/", twoValues)
	if code, stdout, stderr := r.exec("export", "--prefix", "/p/"); code != 0 || stdout != twoRecords || !strings.HasPrefix(stderr, "Exported 2 keys at revision 3") {
		t.Errorf("code %d:\n%s%s", code, stdout, stderr)
	}
	for _, name := range []string{"keys.jsonl", "keys.jsonl.gz", "keys.zst"} {
		path := filepath.Join(t.TempDir(), name)
		r.expect(0, `"keys": 2`, "export", "--prefix", "/p/", path, "-o", "json")
		if plain := readText(t, path) == twoRecords; plain != (name == "keys.jsonl") {
			t.Errorf("%s is plain: %v", name, plain)
		}
		r.del("/p/a")
		r.expect(0, `written: 1, unchanged: 1`, "import", path)
		r.wantValues("/p/", twoValues)
	}
}

func TestImportOverwritesOnlyWithConsent(t *testing.T) {
	r := newUndoRig(t, testcluster.Options{})
	path, before := fileWith(t, twoRecords), map[string]string{"/p/a": "old"}
	r.put("/p/a", "old")
	r.expect(exitPrecondition, `1 key with another value.*"/p/a" \(line 1\).*--existing.*nothing was written`, "import", path)
	r.expect(exitPrecondition, `nothing was written`, "import", path, "--yes")
	r.expect(exitNeedsConsent, `changed: 1.*--yes accepts this`, "import", path, "--existing", "overwrite")
	r.expect(0, `new: 1, unchanged: 0, with another value or a lease: 1`, "import", path, "--existing", "overwrite", "--yes", "--dry-run")
	r.terminal = answering{answer: "n"}
	r.expect(exitNeedsConsent, `not confirmed`, "import", path, "--existing", "overwrite")
	r.wantValues("/p/", before)
	r.expect(0, `written: 1, unchanged: 0, kept: 1`, "import", path, "--existing", "keep")
	r.terminal = answering{answer: "y"}
	r.expect(0, `written: 1, unchanged: 1, kept: 0`, "import", path, "--existing", "overwrite")
	r.wantValues("/p/", twoValues)
}

func TestBadInputWritesNothing(t *testing.T) {
	r := newUndoRig(t, testcluster.Options{})
	r.expect(exitFailed, `line 3: it has neither "value".*nothing was written`, "import", fileWith(t, twoRecords+`{"key":"/p/z"}`))
	r.expect(0, `Imported 0 records.*Warning: The input has no records`, "import", fileWith(t, ""))
	r.expect(exitUsage, `is a directory`, "import", t.TempDir())
	r.expect(exitUsage, `both --key-column and --value-column`, "import", "-", "--key-column", "id")
	r.expect(exitUsage, `--password`, "import", "-", "--user", "alice")
	r.put("/p/a", "old")
	path := fileWith(t, twoRecords)
	r.terminal = answering{answer: "y", meanwhile: func() { r.check(nil, os.WriteFile(path, []byte(`{"key":"/p/b","value":""}`), 0o600)) }}
	r.expect(exitFailed, `the file has changed.*nothing was written`, "import", path, "--existing", "overwrite")
	r.wantValues("/p/", map[string]string{"/p/a": "old"})
}

func TestImportOfCSVFromStandardInput(t *testing.T) {
	r := newUndoRig(t, testcluster.Options{})
	code, stdout, stderr := execute(t, "mail\tid\nb@example.com\t2\na@example.com\t01\n\tTotal\n", "import", "-", "--endpoints", r.node.Inside().ClientAddr(), "--dial-timeout", "2m",
		"--key-column", "id", "--value-column", "mail", "--delimiter", "tab", "--prefix", "/u/", "--totals-row", "skip")
	if code != 0 {
		t.Fatalf("code %d:\n%s%s", code, stdout, stderr)
	}
	r.wantValues("/", map[string]string{"/u/01": "a@example.com", "/u/2": "b@example.com"})
}

func TestImportSaysWhatItHasWrittenBeforeAFailure(t *testing.T) {
	r := newUndoRig(t, testcluster.Options{})
	path := fileWith(t, twoRecords+fmt.Sprintf(`{"key":"/q","value":"%s"}`, bytes.Repeat([]byte("x"), 3<<20)))
	// The large record's failure may stop the batch before it.
	out := r.expect(exitFailed, `line 3: key "/q".*--max-request-bytes`, "import", path)
	if strings.Contains(out, "nothing was written") {
		r.wantValues("/", nil)
		return
	}
	r.wantValues("/", twoValues)
	if !strings.Contains(out, "  2 keys from \"/p/a\" to \"/p/\\xff\": imported\n  the other 1: not written\n") {
		t.Error(out)
	}
}

func TestFailedExportKeepsTheEarlierFile(t *testing.T) {
	r := newUndoRig(t, testcluster.Options{})
	path, revision := fileWith(t, "earlier"), r.put("a", "")
	r.compact()
	r.expect(exitNotFound, `compacted`, "export", path, "--revision", revision)
	if files, _ := os.ReadDir(filepath.Dir(path)); len(files) != 1 || readText(t, path) != "earlier" {
		t.Errorf("files %v", files)
	}
}

func TestExportOfASnapshotAndOfABackup(t *testing.T) {
	r := newUndoRig(t, testcluster.Options{})
	lease, err := r.client.Grant(t.Context(), 3600)
	r.check(lease, err)
	r.put("/other", "")
	early := r.put("/p/deleted", "1")
	r.del("/p/deleted")
	r.put("/p/a", "é\n", clientv3.WithLease(lease.ID))
	r.put("/p/\xff", "\x80")
	snapshot, backups := filepath.Join(t.TempDir(), "db"), t.TempDir()
	r.expect(0, ``, "snapshot", "save", snapshot)
	r.expect(0, ``, "backup", "create", backups)
	for source, want := range map[string]string{
		"--snapshot " + snapshot:                                 twoRecords,
		"--backups " + backups:                                   twoRecords,
		fmt.Sprint("--backups ", backups, " --revision ", early): `{"key":"/p/deleted","value":"1"}` + "\n",
	} {
		code, stdout, stderr := execute(t, "", strings.Fields("export --prefix /p/ "+source)...)
		if code != 0 || stdout != want || strings.Contains(stderr, "leased keys (1)") != (want == twoRecords) {
			t.Errorf("%s: code %d:\n%s%s", source, code, stdout, stderr)
		}
	}
	if code, _, stderr := execute(t, "", "export", snapshot, "--snapshot", snapshot); code != exitUsage {
		t.Errorf("code %d: %s", code, stderr)
	}
}
