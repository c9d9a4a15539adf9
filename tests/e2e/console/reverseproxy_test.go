package console

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// Over plain HTTP a browser sends Origin but no Sec-Fetch-Site. The proxy rewrites Host and adds
// no X-Forwarded-Host, as nginx does by default.
func TestConsoleWorksBehindAProxyThatRewritesHost(t *testing.T) {
	const pageHeader = "Hawser-Console"
	n := testcluster.Start(t, testcluster.Options{})
	front := httptest.NewServer(&httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(&url.URL{Scheme: "http", Host: n.Inside().ClientAddr()})
	}})
	defer front.Close()
	v := visitor{t: t, url: front.URL}

	if script := v.request("GET", "/ui/api.js", ""); !strings.Contains(script.body, "'"+pageHeader+"': ") {
		t.Errorf("the page does not send %s", pageHeader)
	}
	v.expectData("the page", http.StatusOK, "Origin", front.URL, pageHeader, "1")

	const other = "http://other.example"
	v.expectData("another site", http.StatusForbidden, "Origin", other)
	v.expectData("another site with the header", http.StatusForbidden, "Origin", other, "Sec-Fetch-Site", "cross-site", pageHeader, "1")
	preflight := v.request("OPTIONS", "/ui/api/Overview", "",
		"Origin", other, "Access-Control-Request-Method", "POST", "Access-Control-Request-Headers", strings.ToLower(pageHeader))
	if allowed := strings.ToLower(preflight.header.Get("Access-Control-Allow-Headers")); strings.Contains(allowed, "*") || strings.Contains(allowed, strings.ToLower(pageHeader)) {
		t.Errorf("another site may send %s: %q", pageHeader, allowed)
	}
}
