package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestSnapshotCommandsRejectBadInput(t *testing.T) {
	text, dir := filepath.Join(t.TempDir(), "notes.txt"), filepath.Join(t.TempDir(), "data")
	if err := os.WriteFile(text, []byte("not a snapshot"), 0o600); err != nil {
		t.Fatal(err)
	}
	restore := []string{"snapshot", "restore", text, "--data-dir", dir}
	for _, c := range []struct {
		args []string
		code int
		says string
	}{
		{restore, exitFailed, "not an etcd snapshot"},
		{append(restore, "--bump-revision", "5"), exitUsage, "together"},
		{append(restore, "--mark-compacted"), exitUsage, "together"},
		{append(restore, "--replicas", "0"), exitUsage, "--replicas"},
		{append(restore, "--initial-cluster", "other=http://127.0.0.1:1"), exitUsage, "couldn't find local name"},
		{[]string{"snapshot", "status", text}, exitFailed, "not an etcd snapshot"},
		{[]string{"snapshot", "status", filepath.Dir(text)}, exitFailed, "not an etcd snapshot"},
		{[]string{"snapshot", "status", text, "-w", "xml"}, exitUsage, "--write-out"},
	} {
		var out strings.Builder
		a := &app{stdout: &out, stderr: &out}
		if code := a.run(c.args); code != c.code || !strings.Contains(out.String(), c.says) {
			t.Errorf("%q: exit code %d, output %q", c.args, code, out.String())
		}
	}
	if _, err := os.Stat(dir); err == nil {
		t.Error("a data directory was created")
	}
}
