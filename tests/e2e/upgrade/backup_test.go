package upgrade

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/tests/compat"
)

// backupsDir is a fixture's backup directory: a full backup and one increment.
const backupsDir = "backups"

func (f fixture) backUp(t *testing.T, binary, dir, endpoint string) {
	if f.version < 2 {
		return
	}
	args := []string{"backup", "create", filepath.Join(dir, backupsDir)}
	if f.version >= 3 {
		args = append(args, "--recipients-file", filepath.Join("testdata", "recipients.txt"))
	}
	if out, code := command(t, binary, append(args, asRoot(endpoint)...)...); code != 0 {
		t.Fatalf("backup create: exit code %d: %s", code, out)
	}
}

// notInABackup matches the parts of a description that a restore changes.
var notInABackup = regexp.MustCompile(`(?m) in cluster \w+|^range .*\n`)

func TestBackupsOfEarlierReleasesRestore(t *testing.T) {
	for _, f := range fixtures {
		if f.version < 2 {
			continue
		}
		t.Run(f.name(), func(t *testing.T) {
			answers, err := os.ReadFile(f.file(".txt"))
			check(t, err)
			binary, backups, dir := compat.HawserBinary(t), filepath.Join(unpack(t, f.file(".zip")), backupsDir), t.TempDir()
			for _, args := range [][]string{{"backup", "verify", backups}, {"backup", "restore", backups, "--bump-revision", "0", "--data-dir", filepath.Join(dir, "n1")}} {
				if f.version >= 3 {
					args = append(args, "--identity-file", filepath.Join("testdata", "identity.txt"))
				}
				if out, code := command(t, binary, args...); code != 0 {
					t.Fatalf("%s: exit code %d: %s", args[:2], code, out)
				}
			}
			f.nodes = 1
			endpoint := f.start(t, binary, dir).endpoints[0]
			got, want := notInABackup.ReplaceAllString(f.describe(t, endpoint), ""), notInABackup.ReplaceAllString(string(answers), "")
			if got != want {
				t.Errorf("the restored node answers\n%s\nthe release answered\n%s", got, want)
			}
			if out, _ := hawser(t, endpoint, "upgrade", "status"); !strings.Contains(out, "nothing to finish") {
				t.Errorf("a restored cluster is not at the newest version:\n%s", out)
			}
		})
	}
}
