package main

import (
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

func TestQuotaAndLimitCommands(t *testing.T) {
	t.Parallel()
	n := testcluster.Start(t, testcluster.Options{Configure: func(c *config.Config) { c.BcryptCost = 4 }})
	if _, err := n.Client().Put(t.Context(), "/a/k", "value"); err != nil {
		t.Fatal(err)
	}
	if _, err := n.Client().UserAdd(t.Context(), "alice", "secret"); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		line string
		code int
		want string
	}{
		{"quota list -o json", 0, `{ "quotas": [] }`},
		{"quota set /a/ --bytes 1GiB", 0, "0% 9 B 1GiB 1 none"},
		{"quota set /a/ --keys 4", 0, "25% 9 B 1GiB 1 4"},
		{"usage", 0, "25% 9 B 1GiB 1 4"},
		{"usage /a/b -o json", 0, `"used_bytes": 9`},
		{"quota set /a/ --bytes none -o json", 0, `"prefix": "L2Ev", "bytes": 0, "keys": 4, "used_bytes": 9, "used_keys": 1, "measured": true`},
		{"quota set /\x1b[2J --keys 1", 0, `/\x1b[2J`},
		{"quota set /a/b --keys 1", exitUsage, `overlaps the quota of "/a/"`},
		{"quota set /b/", exitUsage, "give --bytes"},
		{"quota set /b/ --bytes -1GiB", exitUsage, "must not be negative"},
		{"quota set /b/ --bytes lots", exitUsage, "--bytes"},
		{"quota set /b/ --keys 0", exitUsage, "at least 1"},
		{"quota set /b/ --keys 9223372036854775808", exitUsage, "too large"},
		{"quota remove /a/", 0, "Removed the quota"},
		{"quota remove /a/", exitNotFound, "has no quota"},
		{"limit set bob --leases 1", exitNotFound, `user "bob" does not exist`},
		{"limit set alice", exitUsage, "at least one of"},
		{"limit set alice --requests-per-second 5 --bytes-per-second 1MiB --watchers 6 --leases 7", 0, "5 1MiB 6 7"},
		{"limit set alice --watchers none", 0, "5 1MiB none 7"},
		{"limit list -o json", 0, `"user": "alice", "requests_per_second": 5, "bytes_per_second": 1048576, "watchers": 0, "leases": 7`},
		{"limit remove alice", 0, "Removed the limits"},
		{"limit remove alice", exitNotFound, "has no limit"},
	} {
		var out strings.Builder
		a := &app{stdout: &out, stderr: &out}
		code := a.run(append(strings.Fields(c.line), "--endpoints", n.Inside().ClientAddr(), "--dial-timeout", "2m", "--command-timeout", "2m"))
		if got := strings.Join(strings.Fields(out.String()), " "); code != c.code || !strings.Contains(got, c.want) {
			t.Errorf("%q: exit code %d and %q, want %d and %q", c.line, code, got, c.code, c.want)
		}
	}
}
