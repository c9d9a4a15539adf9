package main

import (
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// startWithUsers starts a node that can have tenants. It puts the keys, adds root, alice and bob, and enables
// authentication. It returns the flags with which a command reaches the node as root.
func startWithUsers(t *testing.T, keys ...string) (asRoot []string) {
	t.Helper()
	n := testcluster.Start(t, testcluster.Options{Configure: func(c *config.Config) { c.BcryptCost = 4 }})
	testcluster.Wait(t, func() string { return "the first cut" }, func() bool { return n.Inside().Core().Version.Known() })
	c, ctx := n.Client(), t.Context()
	check := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	for _, key := range keys {
		check(c.Put(ctx, key, "v"))
	}
	for _, user := range []string{"alice", "bob", "root"} {
		check(c.UserAdd(ctx, user, "secret"))
	}
	check(c.UserGrantRole(ctx, "root", "root"))
	check(c.AuthEnable(ctx))
	return []string{"--endpoints", n.Inside().ClientAddr(), "--user", "root:secret", "--dial-timeout", "2m", "--command-timeout", "2m"}
}

func TestTenantCommands(t *testing.T) {
	t.Parallel()
	asRoot := startWithUsers(t, "/a/k", "/b/k")
	for _, c := range []struct {
		line string
		code int
		want string
	}{
		{"tenant list -o json", 0, `{ "tenants": [] }`},
		{"tenant create a --prefix /a/ --users alice", exitNeedsConsent, `the prefix "/a/" has 1 key,`},
		{"tenant create a --prefix /a/ --users alice --adopt-keys", 0, `1 a "/a/" 1h0m0s 3 none none none none "alice"`},
		{"tenant create b --prefix /b/ --adopt-keys --retention 2d -o json", 0, `"name": "b", "prefix": "L2Iv", "users": [], "retention_seconds": 172800, "compacted_revision": 3`},
		{"tenant create c", exitUsage, "give --prefix"},
		{"tenant create c/d --prefix /c/", exitUsage, "a tenant's name has"},
		{"tenant create c --prefix /c/ --retention 0", exitUsage, "--retention"},
		{"tenant create c --prefix /c/ --users \xff", exitUsage, "not valid UTF-8"},
		{"tenant create c --prefix /a", exitPrecondition, "overlaps"},
		{"tenant create c --prefix /c/ --users carol", exitNotFound, `user "carol" does not exist`},
		{"tenant set a", exitUsage, "give --users"},
		{"tenant set a --retention 5m --leases 7 --watchers 6", 0, `5m0s 3 none none 6 7 "alice"`},
		{"tenant set a --watchers none", 0, `5m0s 3 none none none 7 "alice"`},
		{"usage /a/k", 0, `1 a "/a/" 5m0s`},
		{"tenant set a --users alice,bob", 0, `7 "alice,bob"`},
		{"tenant set b --users bob", exitPrecondition, `belongs to tenant "a"`},
		{"tenant set a --users=", 0, "7 -"},
		{"tenant set a --history-quota 8MiB", 0, "7 - 24 B 0 B 0 B 8MiB (compact)"},
		{"tenant set a --history-action refuse -o json", 0, `"history_quota_bytes": 8388608, "history_action": "refuse", "size": { "live_bytes": 24, "history_bytes": 0,`},
		{"usage /a/", 0, "24 B 0 B 0 B 8MiB (refuse)"},
		{"tenant set a --history-quota none", 0, "0 B 0 B none"},
		{"tenant set a --history-quota 0", exitUsage, "must be a size from 1 byte"},
		{"tenant set a --history-action drop", exitUsage, "must be compact or refuse"},
		{"tenant compact a", 0, `1 a "/a/"`},
		{"tenant compact --all", 0, `2 b "/b/"`},
		{"tenant compact", exitUsage, "or --all"},
		{"tenant compact a --all", exitUsage, "or --all"},
		{"tenant compact c", exitNotFound, "does not exist"},
		{"tenant list c", exitNotFound, "does not exist"},
		{"tenant remove a", 0, "keys without a lease remain"},
		{"tenant remove b --delete-keys -o json", 0, `"deleted_keys": 1`},
		{"tenant remove b", exitNotFound, "does not exist"},
		{"cluster get tenant-retention tenant-leases", 0, "tenant-leases=none tenant-retention=1h"},
		{"cluster set tenant-watchers=0", exitUsage, "must be at least 1"},
		{"cluster set tenant-retention=0", exitUsage, "at least 1s"},
		{"cluster set tenant-retention=400d", exitUsage, "366 days"},
		{"cluster set tenant-quota-bytes=1MiB tenant-watchers=5 tenant-history-quota=2MiB tenant-retention=10m", 0, "tenant-quota-bytes=1MiB"},
		{"cluster set tenant-leases=9 tenant-requests-per-second=50 -o json", 0, `"tenant_watchers": 5, "tenant_leases": 9`},
		{"tenant create d --prefix /d/ --users alice --read-only-users bob --watchers none", 0, `50 none none 9 "alice,bob" (read-only: "bob")`},
		{"tenant list d -o json", 0, `"retention_seconds": 600`},
		{"tenant list d -o json", 0, `"history_quota_bytes": 2097152`},
		{"quota list /d/ -o json", 0, "1048576"},
		{"tenant set d --users bob -o json", 0, `"read_only_users": [ "bob" ]`},
		{"tenant set d --read-only-users= -o json", 0, `"read_only_users": []`},
		{"quota set /e --keys 77", 0, "77"},
		{"tenant create e --prefix /e/ --retention 1m", 0, "1m0s"},
	} {
		var out strings.Builder
		a := &app{stdout: &out, stderr: &out}
		code := a.run(append(strings.Fields(c.line), asRoot...))
		if got := strings.Join(strings.Fields(out.String()), " "); code != c.code || !strings.Contains(got, c.want) {
			t.Errorf("%q: exit code %d and %q, want %d and %q", c.line, code, got, c.code, c.want)
		}
	}
}
