package certificates

import (
	"context"
	"crypto/tls"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/tests/support/certificates"
	"github.com/hawser-kv/hawser/tests/support/deadline"
)

// bareProxy is the command line of "px" with only its addresses and certificates.
func (c *cluster) bareProxy() string {
	join := regexp.MustCompile(`initial-advertise-peer-urls: (.*)`).FindStringSubmatch(c.read("p/n1/hawser.yaml"))[1]
	return fmt.Sprintf("proxy --join %s --listen-client-urls https://%s", join, c.addresses["px"]) + strings.ReplaceAll(
		" --cert-file @server.crt --key-file @server.key --client-cert-auth --trusted-ca-file @ca.crt"+
			" --peer-cert-file @peer.crt --peer-key-file @peer.key --peer-trusted-ca-file @peer-ca.crt", "@", "p/px/")
}

// wantProxyRefused starts "px", which must exit and name a cause.
func (c *cluster) wantProxyRefused(line, cause string) {
	c.t.Helper()
	c.serve("px", line)
	process := c.running["px"]
	c.await(func() string { return "the end of the proxy's start" }, func() bool {
		select {
		case <-process.Exited():
			return true
		default:
			return c.admits("px", "p/operator/root")
		}
	})
	process.Kill()
	if log := c.logs["px"].Tail(1 << 16); !strings.Contains(log, cause) {
		c.t.Errorf("the proxy was not refused for %q", cause)
	}
}

func TestProxyHasTheProtectionsOfTheMembersOrRefuses(t *testing.T) {
	c := newCluster(t)
	c.add("--set client-cert-allowed-cn=root,revoked --set tls-min-version=TLS1.3 --set max-txn-ops=2 --set audit-log-reads=true", "n1")
	c.run("cert issue revoked", "cert issue stranger", "cert issue px --hosts 127.0.0.1")
	audited := c.bareProxy() + " --audit-log-path audit.log"
	c.wantProxyRefused(c.bareProxy(), "give it --audit-log-path")
	c.wantProxyRefused(audited+" --tls-min-version TLS1.2", "a member has --tls-min-version=TLS1.3")

	c.serve("px", audited)
	c.wantRefused("px", "p/operator/stranger", "although the members allow only other names")
	older := c.tls("p/operator/root")
	older.MaxVersion = tls.VersionTLS12
	conn, err := tls.Dial("tcp", c.addresses["px"], older)
	if err == nil {
		c.check(conn.Close())
	}
	if !strings.Contains(fmt.Sprint(err), "protocol version") {
		t.Errorf("a handshake with TLS 1.2: %v", err)
	}
	client, get := c.asRoot("px"), clientv3.OpGet("k")
	if _, err := client.Txn(t.Context()).Then(get, get, get).Commit(); err != rpctypes.ErrTooManyOps {
		t.Errorf("a transaction above the members' limit: %v", err)
	}
	c.awaitAccess("px", "p/operator/revoked", true)
	c.run("cert revoke revoked")
	c.copy("n1")
	c.awaitAccess("px", "p/operator/revoked", false)
	_, err = client.Get(t.Context(), "audited-key")
	c.check(err)
	if !t.Failed() {
		c.await(func() string { return "the read in the audit log" }, func() bool { return strings.Contains(c.read("audit.log"), "audited-key") })
	}
}

func TestProxyRefusesACertificateWhileTheMembersHoldIt(t *testing.T) {
	c := newCluster(t)
	ca := certificates.NewAuthority(t)
	for _, name := range []string{"root", "held"} {
		pair := ca.Issue(t, name, nil)
		certificates.Join(t, c.path(name+".crt"), pair.Cert)
		certificates.Join(t, c.path(name+".key"), pair.Key)
		if name == "held" {
			certificates.Join(t, c.path("ca.crl"), ca.Hold(t, pair))
		}
	}
	c.run("init p --set audit-log-path= --set client-crl-file=ca.crl --set trusted-ca-file=both.crt n1="+c.addresses["n1"], "cert issue px --hosts 127.0.0.1")
	certificates.Join(t, c.path("both.crt"), ca.File, c.path("p/n1/ca.crt"))
	c.serve("n1", "--config-file p/n1/hawser.yaml")
	c.awaitAccess("n1", "root", true)
	c.serve("px", strings.Replace(c.bareProxy(), "p/px/ca.crt", "both.crt", 1))
	c.wantRefused("px", "held", "although it is on hold")
	certificates.Join(t, c.path("ca.crl"), ca.Hold(t))
	c.awaitAccess("px", "held", true)
}

func (c *cluster) startProxy(name string) {
	c.serve(name, "proxy --config-file p/"+name+"/proxy.yaml")
	c.awaitAccess(name, "p/operator/root", true)
}

func (c *cluster) terminate(name string) {
	c.check(c.running[name].Terminate(deadline.Context(c.t)))
}

func (c *cluster) wantFailure(line, cause string) {
	c.t.Helper()
	if out, code := c.try(line); code == 0 || !strings.Contains(out, cause) {
		c.t.Errorf("%s: exit code %d, want %q in: %s", line, code, cause, out)
	}
}

func TestClusterKnowsItsProxies(t *testing.T) {
	c := newCluster(t)
	c.run("init p n1=" + c.addresses["n1"] + " --proxy p1=" + c.addresses["p1"])
	c.refuses("init p --proxy p2="+c.addresses["n1"], "would share a port")
	c.refuses("init p n2="+c.addresses["p1"], "would share a port")
	c.refuses("init p --proxy n1="+c.addresses["p2"], "never overwritten")
	c.refuses("init p --set shards=2 --proxy p2="+c.addresses["p2"], "does not apply to a proxy")
	c.refuses("init q --proxy p2="+c.addresses["p2"], "name its nodes too")
	c.add("", "n1")
	c.run("init p --proxy p1=" + c.addresses["p1"] + " --proxy p2=" + c.addresses["p2"])
	if text := c.read("p/p2/proxy.yaml"); strings.Contains(text, "password") {
		t.Errorf("the proxy's file has a password:\n%s", text)
	}
	c.startProxy("p1")
	c.startProxy("p2")

	client := c.asRoot("p1")
	wantEndpoints := func(names ...string) {
		t.Helper()
		var want []string
		for _, name := range names {
			want = append(want, "https://"+c.addresses[name])
		}
		c.await(func() string { return fmt.Sprint(want, " as the endpoints, not ", client.Endpoints()) }, func() bool {
			ctx, cancel := context.WithTimeout(t.Context(), hangLimit)
			defer cancel()
			return client.Sync(ctx) == nil && slices.Equal(slices.Sorted(slices.Values(client.Endpoints())), slices.Sorted(slices.Values(want)))
		})
	}
	wantEndpoints("p1", "p2")
	c.awaitOutput("node list", `\np1 +\w+ +up +\S+ +1 +0 +https://`+c.addresses["p1"]+`\np2 +\w+ +up `)
	c.wantFailure("node remove p2", "is running")

	c.terminate("p2")
	wantEndpoints("p1")
	c.awaitOutput("cluster status", `(?s)Proxies:? +1 of 2 up.*\np2 +\w+ +stopped `)
	c.run("user connections nobody --disconnect", "cert check")

	t.Log("the next run replaces the record, and outlasts its own end and a restart of the cluster")
	c.startProxy("p2")
	c.running["p2"].Kill()
	c.restart("n1")
	c.awaitOutput("cluster status", `(?s)Health:? +healthy.*Proxies:? +1 of 2 up.*\np2 +\w+ +down .*Proxy "p2" does not answer`)
	c.wantFailure("user connections nobody --disconnect", `proxy "p2"`)

	t.Log("a removal through a proxy, which lists no members by itself")
	p2 := c.leaf("p/p2/peer.crt")
	c.env = append(c.env, "ETCDCTL_ENDPOINTS=https://"+c.addresses["p1"])
	c.run("node remove p2", "user connections nobody --disconnect")
	c.wantRevoked("p/n1/peer-ca.crl", true, p2)
	if env := c.read("p/operator/env"); !strings.Contains(env, "'https://"+c.addresses["n1"]+"'") {
		t.Errorf("the operator's endpoints are not the members:\n%s", env)
	}
	c.copy("n1")
	c.serve("px", "proxy --config-file p/.removed/p2/proxy.yaml")
	deadline.Receive(t, c.running["px"].Exited())

	t.Log("a proxy without a name is listed only until it stops")
	c.run("cert issue px --hosts 127.0.0.1")
	c.serve("px", c.bareProxy()+" --allow-less-protection")
	c.awaitOutput("cluster status", `Proxies:? +2 of 2 up`)
	if members, err := c.asRoot("px").MemberList(t.Context()); err != nil || members.Members[0].Name != "n1" {
		t.Errorf("a proxy that advertises nothing lists %v, %v", members, err)
	}
	wantEndpoints("p1")
	c.terminate("px")
	c.awaitOutput("cluster status", `Proxies:? +1 of 1 up`)
}

func TestProxyWithoutBriefingsServesNobodyAndBlocksNothing(t *testing.T) {
	c := newCluster(t)
	c.add("--set heartbeat-interval=50 --set election-timeout=500", "n1")
	c.run("init p --proxy p1=" + c.addresses["p1"] + " --proxy p2=" + c.addresses["p2"])
	c.startProxy("p1")
	c.startProxy("p2")
	client := c.asRoot("p1")
	c.running["p2"].Kill()
	c.wantFailure("cert check", "p2: does not answer")
	c.awaitOutput("cert check", `(?s)Warning: proxy "p2" .* serves nobody.*in use at n1, p1\.`)
	c.run("user connections nobody --disconnect", "cert rotate trust")

	t.Log("a proxy that runs stops serving within that time, and resumes with the next briefing")
	c.running["n1"].Kill()
	memberList := func() error {
		_, err := pb.NewClusterClient(client.ActiveConnection()).MemberList(deadline.Context(t), &pb.MemberListRequest{})
		return err
	}
	c.await(func() string { return "the refusal of a call that needs no member" }, func() bool {
		return strings.Contains(fmt.Sprint(memberList()), "no member answers this proxy")
	})
	c.start("n1")
	c.await(func() string { return "the proxy's return" }, func() bool { return memberList() == nil })
}

func TestNodeRemoveRefusesANameOfBothAMemberAndAProxy(t *testing.T) {
	c := newCluster(t)
	c.add("", "n1", "n2", "n3")
	c.run("cert issue px --hosts 127.0.0.1")
	c.serve("px", c.bareProxy()+" --allow-less-protection --name n3")
	c.awaitAccess("px", "p/operator/root", true)
	c.terminate("px")
	c.wantFailure("node remove n3 --allow-fewer-failures", "a member and a proxy have the name n3")
	list, _ := c.try("node list")
	c.run("node remove " + regexp.MustCompile(`\nn3 +(\w+) +stopped`).FindStringSubmatch(list)[1])
	c.awaitOutput("cluster status", `Nodes:? +3 of 3 up`)
	c.wantRevoked("p/n1/peer-ca.crl", false, c.leaf("p/n3/peer.crt"))
}
