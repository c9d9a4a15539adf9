package main

import (
	"errors"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

func TestTenantMoveCommands(t *testing.T) {
	if t.Parallel(); testing.Short() {
		t.Skip("it waits for checks and reports")
	}
	source := testcluster.StartCluster(t, 1, testcluster.Options{}).Nodes[0]
	n := testcluster.StartCluster(t, 1, testcluster.Options{Configure: func(c *config.Config) { c.BcryptCost = 4 }}).Nodes[0]
	testcluster.Wait(t, func() string { return "the first cut" }, func() bool { return n.Inside().Core().Version.Known() })
	c, ctx := n.Client(), t.Context()
	failed := func(_ any, err error) error { return err }
	if err := errors.Join(
		failed(source.Client().Put(ctx, "k", "v")), failed(c.UserAdd(ctx, "root", "secret")), failed(c.UserGrantRole(ctx, "root", "root")), failed(c.AuthEnable(ctx)),
	); err != nil {
		t.Fatal(err)
	}
	from := " --source " + source.Inside().ClientAddr()
	for _, c := range []struct {
		line string
		code int
		want string
	}{
		{"tenant follow a" + from, exitNotFound, "does not exist"},
		{"tenant create a --prefix /a/", 0, ""},
		{"tenant follow a", exitUsage, "give --source"},
		{"tenant status a -o json", 0, `"state": "none"`},
		{"tenant check a", exitPrecondition, "follows no source"},
		{"tenant abandon a", exitPrecondition, "follows no source"},
		{"tenant check a" + from, 0, "users-not-copied"},
		{"tenant follow a --forward --wait" + from, 0, "at revision 2. Writes are forwarded"},
		{"tenant status a", 0, "State following"},
		{"tenant import a --abandon", exitPrecondition, "follows a source"},
		{"tenant abandon a", 0, "empty and closed"},
		{"tenant status a", 0, "Writes rejected"},
		{"tenant abandon a --open -o json", 0, `"state": "none"`},
		{"tenant abandon a", 0, "abandoned before"},
		{"tenant follow a --wait" + from, 0, "Writes are rejected"},
		{"tenant promote a --bump-revision 5", exitUsage, "needs --force"},
		{"tenant promote a --force", exitPrecondition, "still answers"},
		{"tenant promote a", 0, "Promoted at the source's revision 2, after comparing 1 key"},
		{"tenant promote a -o json", 0, `"step": "done"`},
		{"tenant follow a" + from, exitPrecondition, "not empty"},
		{"tenant create b --prefix /b/", 0, ""},
		{"tenant follow b --forward" + from, exitPrecondition, "has a fence"},
		{"follow status -o json", 0, `"promotion": null`},
	} {
		var out strings.Builder
		a := &app{stdout: &out, stderr: &out}
		code := a.run(append(strings.Fields(c.line), "--endpoints", n.Inside().ClientAddr(), "--user", "root:secret", "--dial-timeout", "2m", "--command-timeout", "2m"))
		if got := strings.Join(strings.Fields(out.String()), " "); code != c.code || !strings.Contains(got, c.want) {
			t.Errorf("%q: exit code %d and %q, want %d and %q", c.line, code, got, c.code, c.want)
		}
	}
}
