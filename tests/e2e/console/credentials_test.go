package console

import (
	"bufio"
	"encoding/json"
	"io"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/etcdtools"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// securedCluster is two members and a proxy of the shipped binary. Each user's password is "pw".
type securedCluster struct {
	binary  string
	servers []*processes.Member
}

func (c securedCluster) command(t *testing.T, program string, server int, user, args string) *exec.Cmd {
	return exec.CommandContext(deadline.Context(t), program, append(strings.Fields(args), "--endpoints", c.servers[server].ClientURL(), "--user", user+":pw")...)
}

// run returns the output of a command that must succeed.
func (c securedCluster) run(t *testing.T, program string, server int, user, args string) string {
	t.Helper()
	out, err := c.command(t, program, server, user, args).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", args, err, out)
	}
	return string(out)
}

func (c securedCluster) login(t *testing.T, server int, path, user string) string {
	r := visitor{t: t, url: c.servers[server].ClientURL()}.request("POST", path, `{"name": "`+user+`", "password": "pw"}`)
	var answer struct{ Token string }
	if err := json.Unmarshal([]byte(r.body), &answer); err != nil || answer.Token == "" {
		t.Fatalf("login of %s: %d %s", user, r.code, r.body)
	}
	return answer.Token
}

// watchJSON returns the responses after the first of alice's watcher of "k".
func (c securedCluster) watchJSON(t *testing.T, server int) io.Reader {
	req, err := http.NewRequestWithContext(deadline.Context(t), "POST", c.servers[server].ClientURL()+"/v3/watch", strings.NewReader(`{"create_request": {"key": "aw=="}}`))
	must(t)(nil, err)
	req.Header.Set("Authorization", c.login(t, server, "/v3/auth/authenticate", "alice"))
	resp, err := http.DefaultClient.Do(req)
	must(t)(nil, err)
	t.Cleanup(func() { resp.Body.Close() })
	lines := bufio.NewReader(resp.Body)
	if line, err := lines.ReadString('\n'); !strings.Contains(line, `"created":true`) || strings.Contains(line, "canceled") {
		t.Fatal(line, err)
	}
	return lines
}

func expectOnlyError(t *testing.T, output io.Reader, want string) {
	t.Helper()
	if rest, _ := io.ReadAll(output); !strings.Contains(string(rest), want) || strings.Contains(string(rest), "events") || strings.Contains(string(rest), "secret") {
		t.Errorf("got %q, want only %q", rest, want)
	}
}

func TestCredentialsOnMembersAndAProxy(t *testing.T) {
	binary := os.Getenv("HAWSER_BINARY")
	if binary == "" {
		t.Skip("HAWSER_BINARY must name the server")
	}
	cluster := processes.Run(t, processes.Options{Binary: binary, Dir: t.TempDir(), Members: 2, Flags: []string{"--bcrypt-cost=4", "--accept-proxies"}})
	proxy, err := cluster.StartProxy(deadline.Context(t))
	must(t)(nil, err)
	c, etcdctl := securedCluster{binary, []*processes.Member{cluster.Members[0], cluster.Members[1], proxy}}, etcdtools.Etcdctl.Path(t)
	for _, args := range []string{
		"user add root:pw", "user grant-role root root", "user add alice:pw", "role add app", "role grant-permission app read k", "user grant-role alice app",
		"user add olga:pw", "role add operator", "role grant-permission operator read hawser:operator", "user grant-role olga operator", "auth enable", "put k first",
	} {
		c.run(t, etcdctl, 0, "root", args)
	}
	type connection struct {
		Address, Protocol string
		Streams           int
	}
	connections := func(t *testing.T, server int, args string) []connection {
		var answer struct{ Connections []connection }
		must(t)(nil, json.Unmarshal([]byte(c.run(t, binary, server, "root", "user connections --output json "+args)), &answer))
		return answer.Connections
	}

	t.Run("disconnect", func(t *testing.T) {
		for _, s := range c.servers {
			client, err := clientv3.New(clientv3.Config{Endpoints: []string{s.ClientURL()}, Username: "alice", Password: "pw", Logger: zap.NewNop()})
			must(t)(nil, err)
			defer client.Close()
			must(t)(client.Get(t.Context(), "k"))
		}
		stream := c.watchJSON(t, 2)
		if list := connections(t, 0, "alice"); len(list) != 4 || list[3].Protocol != "json" || list[3].Streams != 1 {
			t.Errorf("connections: %v", list)
		}
		if out := c.run(t, binary, 2, "root", "user connections alice --disconnect"); strings.Count(out, "127.0.0.1") != 4 {
			t.Errorf("disconnected:\n%s", out)
		}
		expectOnlyError(t, stream, "an administrator has ended")
		testcluster.Wait(t, func() string { return "the end of the connections" }, func() bool { return len(connections(t, 1, "alice")) == 0 })
		c.run(t, binary, 0, "root", "user connections root --disconnect")
	})

	t.Run("operator", func(t *testing.T) {
		c.run(t, binary, 0, "root", "range split /secret")
		for _, args := range []string{"cluster status", "cluster events", "cluster get", "job list", "node list", "range list", "range describe 1", "upgrade status", "top"} {
			if out := c.run(t, binary, 2, "olga", args); strings.Contains(out, "secret") {
				t.Errorf("%s shows a key:\n%s", args, out)
			}
		}
		session := c.login(t, 0, "/ui/api/Authenticate", "olga")
		for name, want := range map[string]int{"Overview": 200, "Top": 200, "ListEvents": 200, "DescribeRange": 200, "Usage": 403, "HeatMap": 403} {
			r := visitor{t: t, url: c.servers[0].ClientURL()}.request("POST", "/ui/api/"+name, requestFor(name), "Authorization", session)
			if r.code != want || strings.Contains(r.body, "secret") || strings.Contains(r.body, "L3NlY3Jl") {
				t.Errorf("%s: %d %s", name, r.code, r.body)
			}
		}
	})

	t.Run("sign out", func(t *testing.T) {
		session, other := c.login(t, 0, "/ui/api/Authenticate", "root"), c.login(t, 0, "/ui/api/Authenticate", "root")
		expect := func(who, token string, code int) {
			for _, s := range c.servers {
				visitor{t: t, url: s.ClientURL()}.expectData(who+" on "+s.Name, code, "Authorization", token)
			}
		}
		expect("a session", session, http.StatusOK)
		v := visitor{t: t, url: c.servers[1].ClientURL()}
		if r := v.request("POST", "/v3/kv/range", `{"key": "aw=="}`, "Authorization", session); r.code != http.StatusUnauthorized {
			t.Errorf("a session outside the console: %d %s", r.code, r.body)
		}
		if r := v.request("POST", "/ui/api/SignOut", "{}", "Authorization", session); r.code != http.StatusOK {
			t.Errorf("%d %s", r.code, r.body)
		}
		expect("an ended session", session, http.StatusUnauthorized)
		expect("another session", other, http.StatusOK)
	})

	t.Run("user delete", func(t *testing.T) {
		var outputs []io.Reader
		for server := range c.servers {
			watch := c.command(t, etcdctl, server, "alice", "watch k --rev 1")
			pipe, err := watch.StdoutPipe()
			watch.Stderr = watch.Stdout
			must(t)(nil, err)
			must(t)(nil, watch.Start())
			t.Cleanup(func() { _ = watch.Wait() })
			lines := bufio.NewReader(pipe)
			for line := ""; line != "first\n"; {
				line, err = lines.ReadString('\n')
				must(t)(nil, err)
			}
			outputs = append(outputs, lines, c.watchJSON(t, server))
		}
		c.run(t, etcdctl, 0, "root", "user delete alice")
		c.run(t, etcdctl, 0, "root", "put k secret")
		for _, output := range outputs {
			expectOnlyError(t, output, "etcdserver: permission denied")
		}
	})

	t.Run("a member is down", func(t *testing.T) {
		session := c.login(t, 0, "/ui/api/Authenticate", "root")
		cluster.Members[1].Kill()
		if r := (visitor{t: t, url: c.servers[0].ClientURL()}).request("POST", "/ui/api/SignOut", "{}", "Authorization", session); !strings.Contains(r.body, "do not answer: n2") {
			t.Errorf("%d %s", r.code, r.body)
		}
		must(t)(nil, cluster.Members[1].Start())
		testcluster.Wait(t, func() string { return "the member's start" }, func() bool { return c.command(t, etcdctl, 1, "root", "get k").Run() == nil })
		visitor{t: t, url: c.servers[1].ClientURL()}.expectData("a session whose end it has missed", http.StatusUnauthorized, "Authorization", session)
	})
}
