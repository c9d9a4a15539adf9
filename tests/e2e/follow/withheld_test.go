package follow

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
	epb "github.com/hawser-kv/hawser/proto/electionpb"
	"github.com/hawser-kv/hawser/tests/support/certificates"
	"github.com/hawser-kv/hawser/tests/support/ports"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// readsOf returns the errors of all the ways in which a client reaches the key "s/k", or facts about it.
func (s serving) readsOf(c *clientv3.Client, web *http.Client, base string) map[string]error {
	ctx, cancel := context.WithCancel(s.ctx)
	defer cancel()
	post := func(path, body string) error {
		request, err := http.NewRequestWithContext(ctx, http.MethodPost, base+path, strings.NewReader(body))
		s.must(request, err)
		request.Header.Set("Hawser-Console", "1")
		request.Header.Set("Content-Type", "application/json")
		response, err := web.Do(request)
		s.must(response, err)
		defer response.Body.Close()
		if response.StatusCode == http.StatusOK {
			return nil
		}
		text, err := io.ReadAll(response.Body)
		return fmt.Errorf("%s: %s (%v)", response.Status, text, err)
	}
	watched := <-c.Watch(ctx, "s/k", clientv3.WithRev(1))
	snapshot, err := c.Snapshot(ctx)
	if err == nil {
		_, err = io.Copy(io.Discard, snapshot)
		s.must(nil, snapshot.Close())
	}
	return map[string]error{
		"get": errorOf(c.Get(ctx, "s/k", clientv3.WithSerializable())), "watch": watched.Err(), "snapshot": err,
		"ranges":  errorOf(adminpb.NewAdminClient(c.ActiveConnection()).RangeMap(ctx, &adminpb.RangeMapRequest{})),
		"gateway": post("/v3/kv/range", `{"key": "cy9r", "serializable": true}`), "console": post("/ui/api/Overview", "{}"),
	}
}

func (s serving) wantWithheld(when string, errs map[string]error, withheld bool) {
	s.Helper()
	for call, err := range errs {
		if withheld != (err != nil) || withheld && !strings.Contains(err.Error(), "--allow-anonymous") {
			s.Errorf("%s: %s has returned %v", when, call, err)
		}
	}
}

func TestAPortThatOpensLaterDoesNotServeTheCopy(t *testing.T) {
	s := newServing(t)
	ca := certificates.NewAuthority(s)
	server, client := ca.Issue(s, "server", nil), ca.Issue(s, "client", nil)
	e := s.rig().etcd(processes.Options{ClientTLS: ca.Client(s, client),
		Flags: []string{"--cert-file", server.Cert, "--key-file", server.Key, "--trusted-ca-file", ca.File, "--client-cert-auth"}})
	s.must(e.Put(s.ctx, "s/k", "secret"))
	source := e.settings()
	source.CaPem, source.CertPem, source.KeyPem = s.read(ca.File), s.read(client.Cert), s.read(client.Key)

	secure, plain, socket := ports.Loopback(s), ports.Loopback(s), t.TempDir()+"/s"
	n := testcluster.StartCluster(s, 1, testcluster.Options{Configure: func(c *config.Config) {
		c.ListenClientURLs = []url.URL{{Scheme: "unix", Path: socket}, {Scheme: "https", Host: secure}}
		c.AdvertiseClientURLs = c.ListenClientURLs[1:]
		c.ClientTLS = transport.TLSInfo{CertFile: server.Cert, KeyFile: server.Key, TrustedCAFile: ca.File}
	}}).Nodes[0]
	certified := func() *clientv3.Client {
		return s.dialWith(clientv3.Config{Endpoints: []string{"https://" + secure}, TLS: ca.Client(s, client)})
	}
	s.forward(source, certified())
	n.Close()
	n.Reconfigure(func(c *config.Config) {
		c.ListenClientURLs = append(c.ListenClientURLs, url.URL{Scheme: "http", Host: plain})
	})
	n.Restart()

	anonymous, known := s.dial(plain), certified()
	plainWeb, secureWeb := &http.Client{Transport: new(http.Transport)}, &http.Client{Transport: &http.Transport{TLSClientConfig: ca.Client(s, client)}}
	admin := adminpb.NewFollowClient(anonymous.ActiveConnection())
	check := func(when string) {
		errs := s.readsOf(anonymous, plainWeb, "http://"+plain)
		_, errs["leader"] = epb.NewElectionClient(anonymous.ActiveConnection()).Leader(s.ctx, &epb.LeaderRequest{Name: []byte("s")})
		_, errs["promotion"] = admin.Promote(s.ctx, &adminpb.PromoteRequest{Force: true})
		s.wantWithheld(when, errs, true)
		s.wantWithheld(when+", with a certificate", s.readsOf(known, secureWeb, "https://"+secure), false)
		s.must(s.dial("unix://"+socket).Get(s.ctx, "s/k", clientv3.WithSerializable()))
		s.must(admin.GetFollowStatus(s.ctx, &adminpb.GetFollowStatusRequest{}))
	}
	operator := adminpb.NewFollowClient(known.ActiveConnection())
	wantNoPromotion := func(r *adminpb.PromoteRequest) {
		if _, err := operator.Promote(s.ctx, r); !risk.Needs(err, risk.AllowAnonymous) {
			s.Fatalf("a promotion with %v: %v", r, err)
		}
	}
	check("following")
	wantNoPromotion(&adminpb.PromoteRequest{AllowDirectClients: true})
	s.must(operator.StopFollowing(s.ctx, &adminpb.StopFollowingRequest{}))
	check("stopped")
	wantNoPromotion(&adminpb.PromoteRequest{Force: true})

	s.must(admin.StartFollowing(s.ctx, &adminpb.StartFollowingRequest{Source: source, AllowAnonymous: true}))
	s.wantWithheld("accepted", s.readsOf(anonymous, plainWeb, "http://"+plain), false)
}

func TestTheCopyOfATenantKeepsItsAuthentication(t *testing.T) {
	r := newRig(t)
	d, own := r.departing(1), r.hawser(1, nil)
	r.must(d.alice.Put(r.ctx, "s/k", "secret"))
	own.enableUsers()
	own.follow(d.source())
	if _, err := own.AuthDisable(r.ctx); err == nil {
		t.Error("the follower has turned authentication off")
	}
	address := own.settings().Endpoints[0]
	for call, err := range serving(r).readsOf(serving(r).dial(address), &http.Client{Transport: new(http.Transport)}, "http://"+address) {
		if err == nil {
			t.Errorf("an anonymous %s has succeeded", call)
		}
	}
}
