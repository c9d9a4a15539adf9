package certificates

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/internal/textfile"
	"github.com/hawser-kv/hawser/tests/support/child"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/ports"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// cluster is the directory "p", whose servers each run from a copy of their files in "machines".
type cluster struct {
	*site
	addresses map[string]string
	running   map[string]*child.Process
	logs      map[string]*child.Log
}

func newCluster(t *testing.T) *cluster {
	if testing.Short() {
		t.Skip("it runs servers")
	}
	t.Parallel()
	c := &cluster{site: newSite(t), addresses: map[string]string{}, running: map[string]*child.Process{}, logs: map[string]*child.Log{}}
	for _, name := range []string{"n1", "n2", "n3", "px", "p1", "p2"} {
		c.addresses[name] = ports.Consecutive(t, 3)
	}
	c.env = append(c.env, "HAWSER_DIR=p", "ETCDCTL_ENDPOINTS=https://"+c.addresses["n1"], "ETCDCTL_DIAL_TIMEOUT=30s", "ETCDCTL_COMMAND_TIMEOUT=30s",
		"ETCDCTL_CACERT=p/operator/ca.crt", "ETCDCTL_CERT=p/operator/root.crt", "ETCDCTL_KEY=p/operator/root.key")
	return c
}

// add runs `hawser init` for some nodes, and starts them.
func (c *cluster) add(flags string, names ...string) {
	line := "init p --set bcrypt-cost=4 " + flags
	for _, name := range names {
		line += fmt.Sprintf(" %s=%s", name, c.addresses[name])
	}
	c.run(line)
	c.copy(names...)
	for _, name := range names {
		c.start(name)
	}
	for _, name := range names {
		c.awaitAccess(name, "p/operator/root", true)
	}
}

func (c *cluster) copy(names ...string) {
	for _, name := range names {
		for path, text := range c.files("p/" + name) {
			c.write("machines/"+strings.TrimPrefix(path, "p/"), text)
		}
	}
}

func (c *cluster) start(name string) {
	line := "--config-file machines/" + name + "/hawser.yaml"
	if name == "px" {
		line = strings.ReplaceAll(c.bareProxy(), " p/px/", " machines/px/") +
			" --client-crl-file machines/px/ca.crl --peer-crl-file machines/px/peer-ca.crl --audit-log-path machines/px/audit.log"
	}
	c.serve(name, line)
}

// serve runs a command line as the server with a name.
func (c *cluster) serve(name, line string) {
	cmd, log := c.command(context.Background(), line), new(child.Log)
	cmd.Stderr = log
	process, err := child.Supervise(cmd)
	c.check(err)
	c.running[name] = process
	c.logs[name] = log
	c.t.Cleanup(func() {
		process.Kill()
		if c.t.Failed() {
			c.t.Logf("the log of %s ends with:\n%s", name, log.Tail(1000))
		}
	})
}

func (c *cluster) restart(name string) {
	c.running[name].Kill()
	c.start(name)
	c.awaitAccess(name, "p/operator/root", true)
}

func (c *cluster) tls(base string) *tls.Config {
	pair, err := textfile.KeyPair(c.path(base+".crt"), c.path(base+".key"))
	c.check(err)
	return &tls.Config{RootCAs: textfile.CertPool(c.certificates("p/operator/ca.crt")), Certificates: []tls.Certificate{*pair}}
}

// admits reports whether a server tells the holder of a certificate that it is ready.
func (c *cluster) admits(name, base string) bool {
	web := &http.Client{Transport: &http.Transport{TLSClientConfig: c.tls(base), DisableKeepAlives: true}, Timeout: hangLimit}
	resp, err := web.Get("https://" + c.addresses[name] + "/readyz")
	if err != nil {
		return false
	}
	defer resp.Body.Close()
	_, err = io.Copy(io.Discard, resp.Body)
	return err == nil && resp.StatusCode == http.StatusOK
}

// await asks rarely, because each question costs a handshake or a process.
func (c *cluster) await(what func() string, done func() bool) {
	c.t.Helper()
	pace := time.Tick(200 * time.Millisecond)
	testcluster.Wait(c.t, what, func() bool {
		<-pace
		return done()
	})
}

func (c *cluster) awaitAccess(name, base string, want bool) {
	c.t.Helper()
	c.await(func() string { return fmt.Sprintf("%s admits %s: %t", name, base, want) }, func() bool { return c.admits(name, base) == want })
}

func (c *cluster) awaitOutput(line, pattern string) {
	c.t.Helper()
	var out string
	c.await(func() string { return pattern + " in " + out }, func() bool {
		out, _ = c.try(line)
		return regexp.MustCompile(pattern).MatchString(out)
	})
}

func (c *cluster) wantRefused(name, base, when string) {
	c.t.Helper()
	c.awaitAccess(name, "p/operator/root", true)
	if c.admits(name, base) {
		c.t.Errorf("%s admits %s %s", name, base, when)
	}
}

func (c *cluster) asRoot(name string) *clientv3.Client {
	client, err := clientv3.New(clientv3.Config{
		Endpoints: []string{"https://" + c.addresses[name]}, TLS: c.tls("p/operator/root"), Logger: zap.NewNop(), DialTimeout: hangLimit,
		DialOptions: deadline.DialOptions(c.t, grpc.WithDefaultCallOptions(grpc.WaitForReady(true))),
	})
	c.check(err)
	c.t.Cleanup(func() { _ = client.Close() })
	return client
}

func TestServersForgetNoRevocation(t *testing.T) {
	c := newCluster(t)
	c.add("--set accept-proxies=true", "n1")
	c.run("cert issue a", "cert issue b", "cert issue px --hosts 127.0.0.1")
	older := c.files("p")
	c.run("cert revoke a")
	c.copy("n1")
	c.awaitAccess("n1", "p/operator/a", false)

	c.restore("p", older)
	c.run("cert revoke b")
	c.copy("n1", "px")
	c.awaitAccess("n1", "p/operator/b", false)
	c.wantRefused("n1", "p/operator/a", "with a list that lacks it")
	c.restart("n1")
	c.wantRefused("n1", "p/operator/a", "after a restart")
	c.start("px")
	c.wantRefused("px", "p/operator/a", "although the members refuse it")
	if t.Failed() {
		return
	}

	c.awaitOutput("cluster status", `n1.*out of date.*ca\.crl: it lacks 2 revocations`)
	if out, code := c.try("cert check"); code != 7 || !strings.Contains(out, "hawser cert sync") {
		t.Errorf("cert check: exit code %d: %s", code, out)
	}
	c.run("cert sync")
	c.wantRevoked("p/px/ca.crl", true, c.leaf("p/operator/a.crt"), c.leaf("p/operator/b.crt"))
	c.copy("n1", "px")
	c.awaitOutput("cert check", "are in use at")
	if out := c.run("cluster status"); strings.Contains(out, "out of date") {
		t.Errorf("the status says: %s", out)
	}
}

func TestARevocationCoversRenewalsThatTheDirectoryHasLost(t *testing.T) {
	c := newCluster(t)
	c.add("", "n1")
	c.run("cert issue a", "cert issue b")
	older := c.files("p")
	c.run("cert renew a b")
	for _, file := range []string{"a.crt", "a.key", "b.crt", "b.key"} {
		c.join("clients/"+file, "p/operator/"+file)
	}
	c.restore("p", older)
	c.run("cert revoke a", "cert renew b --new-key", "cert revoke b --replaced")
	c.copy("n1")
	c.awaitAccess("n1", "p/operator/a", false)
	c.wantRefused("n1", "clients/a", "after its revocation")
	c.wantRefused("n1", "clients/b", "after the revocation of its key")
	c.awaitAccess("n1", "p/operator/b", true)

	c.join("p/operator/a.crt", "clients/a.crt")
	c.refuses("cert renew a", "is revoked")
	c.run("cert renew a --new-key")
	c.awaitAccess("n1", "p/operator/a", true)
}

func TestTheStatusNamesAServerThatLacksARevocation(t *testing.T) {
	c := newCluster(t)
	c.add("", "n1", "n2")
	c.run("cert issue a", "cert issue b")
	older := c.files("p")
	c.run("cert revoke a")
	c.copy("n1")
	c.awaitOutput("cluster status -o json", `revocation-list-outdated[^}]*n2[^}]*accepts certificates`)

	// Both then have one revocation, but not the same.
	c.restore("p", older)
	c.run("cert revoke b")
	c.copy("n2")
	c.awaitOutput("cluster status", `(?s)(accepts certificates.*){2}`)
	c.run("cert sync")
	c.copy("n1", "n2")
	c.awaitOutput("cert check", "are in use at")
	c.wantRefused("n1", "p/operator/b", "after the sync")
}

func TestAClientMayHaveTheSerialNumberOfItsCAs(t *testing.T) {
	c := newCluster(t)
	_, ca := c.intermediate(serialOne, serialOne)
	c.issue("client", ca, serialOne)
	c.add(viaIntermediate, "n1")
	c.awaitAccess("n1", "client", true)
	c.run("cert revoke client.crt")
	c.copy("n1")
	c.awaitAccess("n1", "client", false)
	if !c.admits("n1", "p/operator/root") {
		t.Error("root is locked out")
	}
}

func TestAFirstNodeThatLosesItsDiskBootstrapsNoSecondCluster(t *testing.T) {
	c := newCluster(t)
	c.add("", "n1")
	_, err := c.asRoot("n1").Put(t.Context(), "k", "v")
	c.check(err)
	c.add("", "n2", "n3")
	c.awaitOutput("cluster status -o json", `"failures_survived": ?1`)
	loseDisk := func() {
		c.running["n1"].Kill()
		c.check(os.RemoveAll(c.path("machines/n1/data")))
		c.start("n1")
	}
	awaitWaiting := func(reason string) {
		t.Helper()
		c.await(func() string { return reason }, func() bool {
			if c.admits("n1", "p/operator/root") {
				t.Fatal("n1 serves an empty cluster")
			}
			return strings.Contains(c.logs["n1"].String(), reason)
		})
	}

	// Its machine still has the configuration of a single node.
	loseDisk()
	awaitWaiting("still count it as one of them")

	// With the new one, it does not depend on hearing from the others.
	c.copy("n1")
	c.running["n2"].Kill()
	c.running["n3"].Kill()
	loseDisk()
	awaitWaiting("found no cluster to join")

	c.start("n2")
	c.start("n3")
	c.awaitAccess("n1", "p/operator/root", true)
	got, err := c.asRoot("n1").Get(t.Context(), "k")
	c.check(err)
	if len(got.Kvs) != 1 {
		t.Errorf("n1 has %v", got)
	}
}

func TestNodesThatWereAddedBeforeTheFirstStartFormOneCluster(t *testing.T) {
	c := newCluster(t)
	c.run("init p --set bcrypt-cost=4 n1=" + c.addresses["n1"])
	c.write("p/n1/hawser.yaml", "# My note\r\nzone: '007'\r\n"+c.read("p/n1/hawser.yaml"))
	c.run("init p n2=" + c.addresses["n2"])
	if text := c.read("p/n1/hawser.yaml"); !strings.Contains(text, "# My note") || !strings.Contains(text, "zone: '007'") {
		t.Errorf("the edits are gone:\n%s", text)
	}
	c.add("", "n1", "n2")
	c.awaitOutput("cert check", "are in use at n[12], n[12]")
}

func TestTheInitialRootPasswordDoesNotReturn(t *testing.T) {
	c := newCluster(t)
	c.add("--set initial-root-password=first", "n1")
	root := c.asRoot("n1")
	_, err := root.UserChangePassword(t.Context(), "root", "second")
	c.check(err)
	_, err = root.AuthDisable(t.Context())
	c.check(err)
	c.restart("n1")
	root = c.asRoot("n1")
	if _, err := root.Authenticate(t.Context(), "root", "first"); err != rpctypes.ErrAuthFailed {
		t.Errorf("the first password: %v", err)
	}
	if _, err := root.Authenticate(t.Context(), "root", "second"); err != nil {
		t.Errorf("the second password: %v", err)
	}
}

func TestServersSpeakTLS12ByDefault(t *testing.T) {
	c := newCluster(t)
	c.add("", "n1")
	older := c.tls("p/operator/root")
	older.MaxVersion = tls.VersionTLS12
	conn, err := tls.Dial("tcp", c.addresses["n1"], older)
	c.check(err)
	c.check(conn.Close())
}
