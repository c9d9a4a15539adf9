package console

import (
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"net/http"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/certificates"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

var readOnlyCalls = []string{"Overview", "Top", "HeatMap", "Usage", "ListEvents", "DescribeRange"}

func must(t *testing.T) func(any, error) {
	return func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
}

// visitor is an HTTP client of one server.
type visitor struct {
	t   *testing.T
	url string
	tls *tls.Config
}

type response struct {
	code   int
	header http.Header
	body   string
}

// request takes headers as names and values in turn.
func (v visitor) request(method, path, body string, headers ...string) response {
	v.t.Helper()
	req, err := http.NewRequestWithContext(v.t.Context(), method, v.url+path, strings.NewReader(body))
	must(v.t)(nil, err)
	for h := range slices.Chunk(headers, 2) {
		req.Header.Set(h[0], h[1])
	}
	resp, err := (&http.Client{Transport: &http.Transport{TLSClientConfig: v.tls, DisableKeepAlives: true}}).Do(req)
	must(v.t)(nil, err)
	defer resp.Body.Close()
	content, err := io.ReadAll(resp.Body)
	must(v.t)(nil, err)
	return response{resp.StatusCode, resp.Header, string(content)}
}

// requestFor returns a valid request for one of the console's calls.
func requestFor(name string) string {
	if name == "DescribeRange" {
		return `{"rangeId": 1}`
	}
	return "{}"
}

func (v visitor) expectData(who string, code int, headers ...string) {
	v.t.Helper()
	for _, name := range readOnlyCalls {
		if r := v.request("POST", "/ui/api/"+name, requestFor(name), headers...); r.code != code {
			v.t.Errorf("%s for %s: %d %s, want %d", name, who, r.code, r.body, code)
		}
	}
}

func TestOnlyReadOnlyCallsAreReachable(t *testing.T) {
	n := testcluster.Start(t, testcluster.Options{})
	v := visitor{t: t, url: "http://" + n.Inside().ClientAddr()}
	v.expectData("anybody", http.StatusOK)
	for _, m := range adminpb.Admin_ServiceDesc.Methods {
		if r := v.request("POST", "/ui/api/"+m.MethodName, "{}"); !slices.Contains(readOnlyCalls, m.MethodName) && r.code != http.StatusMethodNotAllowed {
			t.Errorf("%s: %d %s", m.MethodName, r.code, r.body)
		}
	}
	for _, body := range []string{"", `{"maxColumns": 1025}`, `{"unknown": 1}`, strings.Repeat(" ", 20_000) + "{}"} {
		if r := v.request("POST", "/ui/api/Overview", body); r.code != http.StatusBadRequest {
			t.Errorf("request %.30q: %d %s", body, r.code, r.body)
		}
	}
	v.expectData("another site", http.StatusForbidden, "Origin", "http://other.example", "Sec-Fetch-Site", "cross-site")
	page := v.request("GET", "/ui", "")
	if page.code != http.StatusOK || !strings.Contains(page.body, "<title>Hawser") || page.header.Get("Access-Control-Allow-Origin") != "" ||
		!strings.HasPrefix(page.header.Get("Content-Security-Policy"), "default-src 'none'; script-src 'self';") {
		t.Errorf("the page: %d %v", page.code, page.header)
	}
}

func TestOverviewHasStatusRangesAndJobs(t *testing.T) {
	n := testcluster.Start(t, testcluster.Options{Splits: []string{"b", "c"}})
	r := visitor{t: t, url: "http://" + n.Inside().ClientAddr()}.request("POST", "/ui/api/Overview", `{"maxColumns": 2}`)
	var o struct {
		Status struct{ ClusterID, Ranges string }
		Ranges struct{ Columns []any }
		Jobs   struct{ Nodes map[string]string }
	}
	must(t)(nil, json.Unmarshal([]byte(r.body), &o))
	if o.Status.ClusterID == "0" || o.Status.Ranges != "3" || len(o.Ranges.Columns) != 2 || len(o.Jobs.Nodes) != 1 {
		t.Errorf("%d %s", r.code, r.body)
	}
}

func TestFlagTurnsTheConsoleOff(t *testing.T) {
	n := testcluster.Start(t, testcluster.Options{Configure: func(c *config.Config) { c.NoConsole = true }})
	v := visitor{t: t, url: "http://" + n.Inside().ClientAddr()}
	v.expectData("anybody", http.StatusNotFound)
	if r := v.request("GET", "/ui/", ""); r.code != http.StatusNotFound {
		t.Errorf("the page: %d", r.code)
	}
}

func TestRangeMapGroupsNeighbours(t *testing.T) {
	n := testcluster.Start(t, testcluster.Options{Splits: []string{"b", "c", "d", "e"}})
	m, err := adminpb.NewAdminClient(n.Client().ActiveConnection()).RangeMap(t.Context(), &adminpb.RangeMapRequest{MaxColumns: 2})
	must(t)(nil, err)
	if c := m.Columns; len(m.NodeIds) != 1 || len(c) != 2 || c[0].Ranges != 2 || string(c[1].Start) != "c" || c[1].Voters[0] != 3 || c[1].Unavailable != 0 {
		t.Errorf("five ranges in two columns: %v", m)
	}
}

func TestRangeMapShowsAPart(t *testing.T) {
	n := testcluster.Start(t, testcluster.Options{Splits: []string{"b", "c", "d", "e"}})
	for _, c := range []struct {
		offset, limit uint32
		want          string
	}{
		{1, 2, "1: b c to d"},
		{4, 2, "3: d e to "},
		{math.MaxUint32, math.MaxUint32, "0:  b c d e to "},
		{2, 0, "0:  b c d e to "},
	} {
		m, err := adminpb.NewAdminClient(n.Client().ActiveConnection()).RangeMap(t.Context(), &adminpb.RangeMapRequest{Offset: c.offset, Limit: c.limit})
		must(t)(nil, err)
		got := fmt.Sprint(m.Offset, ":")
		for _, column := range m.Columns {
			got += " " + string(column.Start)
		}
		if got += " to " + string(m.End); got != c.want || !slices.Equal(m.Columns[0].Rules, []string{"default"}) {
			t.Errorf("%d ranges from %d: %q, want %q: %v", c.limit, c.offset, got, c.want, m)
		}
	}
}

// The server is a standalone proxy, because test nodes have no TLS on their client port.
func TestDataRequiresRootByTokenOrCertificate(t *testing.T) {
	cheapHashes := func(c *config.Config) { c.BcryptCost, c.AcceptProxies = 4, true }
	cluster := testcluster.StartCluster(t, 1, testcluster.Options{Configure: cheapHashes})
	ca := certificates.NewAuthority(t)
	p := testcluster.StartProxy(t, testcluster.Options{Configure: func(c *config.Config) {
		pair := ca.Issue(t, "proxy", nil)
		c.BcryptCost, c.ListenClientURLs[0].Scheme = 4, "https"
		c.ClientTLS = transport.TLSInfo{CertFile: pair.Cert, KeyFile: pair.Key, TrustedCAFile: ca.File, ClientCertAuth: true}
	}}, cluster.PeerURL(0))
	as := func(name string) visitor {
		return visitor{t: t, url: "https://" + p.ClientAddr(), tls: ca.Client(t, ca.Issue(t, name, nil))}
	}
	root, user, nameless := as("root"), as("user"), as("")
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{root.url}, TLS: root.tls.Clone(), Logger: zap.NewNop()})
	must(t)(nil, err)
	defer c.Close()
	must(t)(c.UserAdd(t.Context(), "root", "secret"))
	must(t)(c.UserAdd(t.Context(), "user", "secret"))
	must(t)(c.UserGrantRole(t.Context(), "root", "root"))
	must(t)(c.AuthEnable(t.Context()))
	token := func(name string) string {
		r := nameless.request("POST", "/ui/api/Authenticate", `{"name": "`+name+`", "password": "secret"}`)
		var answer struct{ Token string }
		if err := json.Unmarshal([]byte(r.body), &answer); err != nil || answer.Token == "" {
			t.Fatalf("login of %s: %d %s", name, r.code, r.body)
		}
		return answer.Token
	}
	nameless.expectData("root's token", http.StatusOK, "Authorization", token("root"))
	nameless.expectData("a user's token", http.StatusForbidden, "Authorization", token("user"))
	nameless.expectData("a wrong token", http.StatusUnauthorized, "Authorization", "wrong")
	nameless.expectData("nobody", http.StatusUnauthorized)
	root.expectData("root's certificate", http.StatusOK)
	user.expectData("a user's certificate", http.StatusForbidden)
	as("stranger").expectData("the certificate of no user", http.StatusUnauthorized)
	if r := nameless.request("POST", "/ui/api/Authenticate", `{"name": "root", "password": "wrong"}`); r.code != http.StatusUnauthorized {
		t.Errorf("a wrong password: %d %s", r.code, r.body)
	}
}
