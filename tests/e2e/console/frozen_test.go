package console

import (
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

func TestFrozenProxyLearnsWhatItHasMissedBeforeItServes(t *testing.T) {
	binary := os.Getenv("HAWSER_BINARY")
	if binary == "" {
		t.Skip("HAWSER_BINARY must name the server")
	}
	cluster := processes.Run(t, processes.Options{Binary: binary, Dir: t.TempDir(), Members: 1, Flags: []string{"--bcrypt-cost=4", "--accept-proxies"}})
	proxy, err := cluster.StartProxy(deadline.Context(t))
	must(t)(nil, err)
	c, admin := securedCluster{binary, []*processes.Member{cluster.Members[0], proxy}}, cluster.Client(t, cluster.Members[0])
	for _, user := range []string{"root", "alice"} {
		must(t)(admin.UserAdd(t.Context(), user, "pw"))
		must(t)(admin.UserGrantRole(t.Context(), user, "root"))
	}
	must(t)(admin.AuthEnable(t.Context()))
	atMember, atProxy := visitor{t: t, url: c.servers[0].ClientURL()}, visitor{t: t, url: proxy.ClientURL()}
	ended, other := c.login(t, 0, "/ui/api/Authenticate", "root"), c.login(t, 0, "/ui/api/Authenticate", "root")
	atProxy.expectData("a session", http.StatusOK, "Authorization", ended)
	stream := c.watchJSON(t, 1)

	// A briefing is overdue after 3 s.
	thaw := time.After(4 * time.Second)
	must(t)(nil, proxy.Pause())
	c.run(t, binary, 0, "root", "top") // The proxy's open poll takes this request, and no later one.
	if r := atMember.request("POST", "/ui/api/SignOut", "{}", "Authorization", ended); !strings.Contains(r.body, "do not answer") {
		t.Errorf("the sign-out: %d %s", r.code, r.body)
	}
	if out, err := c.command(t, binary, 0, "root", "user connections alice --disconnect").CombinedOutput(); err == nil {
		t.Errorf("the disconnect has succeeded: %s", out)
	}
	<-thaw
	must(t)(nil, proxy.Resume())
	if r := atProxy.request("POST", "/ui/api/Overview", "{}", "Authorization", ended); r.code == http.StatusOK {
		t.Fatal("the first call after the pause is served with the ended session")
	}
	atProxy.expectData("the ended session", http.StatusUnauthorized, "Authorization", ended)
	atProxy.expectData("another session", http.StatusOK, "Authorization", other)
	expectOnlyError(t, stream, "an administrator has ended")
}
