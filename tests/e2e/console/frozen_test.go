package console

import (
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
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
	if r := atMember.request("POST", "/ui/api/SignOut", "{}", "Authorization", ended); r.code != http.StatusOK {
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

func TestFrozenMemberAndItsProxyRefuseASessionThatHasEndedMeanwhile(t *testing.T) {
	binary := os.Getenv("HAWSER_BINARY")
	if binary == "" {
		t.Skip("HAWSER_BINARY must name the server")
	}
	cluster := processes.Run(t, processes.Options{Binary: binary, Dir: t.TempDir(), Members: 3, Flags: []string{"--bcrypt-cost=4", "--accept-proxies"}})
	proxy, err := cluster.StartProxy(deadline.Context(t))
	must(t)(nil, err)
	c, admin := securedCluster{binary, []*processes.Member{cluster.Members[0], cluster.Members[2], proxy}}, cluster.Client(t, cluster.Members[0])
	must(t)(admin.UserAdd(t.Context(), "root", "pw"))
	must(t)(admin.UserGrantRole(t.Context(), "root", "root"))
	must(t)(admin.AuthEnable(t.Context()))
	atMember, frozen := visitor{t: t, url: c.servers[0].ClientURL()}, c.servers[1:]
	ended, other := c.login(t, 0, "/ui/api/Authenticate", "root"), c.login(t, 0, "/ui/api/Authenticate", "root")
	for _, server := range frozen {
		visitor{t: t, url: server.ClientURL()}.expectData("a session", http.StatusOK, "Authorization", ended)
	}

	for _, server := range frozen {
		must(t)(nil, server.Pause())
	}
	// Nothing is sent to a member that is known to be down, so the sign-out does not wait in its socket.
	var status []byte
	testcluster.Wait(t, func() string { return "a member that is down in " + string(status) }, func() bool {
		status, _ = c.command(t, binary, 0, "root", "cluster status").CombinedOutput()
		return regexp.MustCompile(`Nodes +2 of 3 up`).Match(status)
	})
	c.run(t, binary, 0, "root", "top")
	if r := atMember.request("POST", "/ui/api/SignOut", "{}", "Authorization", ended); !strings.Contains(r.body, "do not answer: n3") {
		t.Errorf("the sign-out: %d %s", r.code, r.body)
	}
	for _, server := range frozen {
		must(t)(nil, server.Resume())
	}
	for _, server := range frozen {
		if r := (visitor{t: t, url: server.ClientURL()}).request("POST", "/ui/api/Overview", "{}", "Authorization", ended); r.code == http.StatusOK {
			t.Fatalf("%s serves the ended session after its pause", server.Name)
		}
	}
	for _, server := range frozen {
		visitor{t: t, url: server.ClientURL()}.expectData("the ended session", http.StatusUnauthorized, "Authorization", ended)
		visitor{t: t, url: server.ClientURL()}.expectData("another session", http.StatusOK, "Authorization", other)
	}
}
