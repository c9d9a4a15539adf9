package proxy

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/proxy/guard"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/tests/support/fakeauth"
)

func httpPost(t *testing.T, url, body string) (int, string) {
	t.Helper()
	resp, err := http.Post(url, "", strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	got, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(got)
}

// TestGatewayIsThere unless it is switched off; its calls are counted as others.
func TestGatewayIsThere(t *testing.T) {
	b := newBackend(t, router.Config{})
	core, logs := observer.New(zap.WarnLevel)
	_, addr := startServer(t, b, func(c *Config) { c.SlowRequest, c.Logger = 1, zap.New(core) })
	if code, body := httpPost(t, "http://"+addr+"/v3/kv/put", `{"key":"YQ==","value":"MQ=="}`); code != 200 || !strings.Contains(body, `"revision"`) {
		t.Errorf("put: %d %s", code, body)
	}
	if code, body := httpPost(t, "http://"+addr+"/v3beta/kv/range", `{"key":"YQ=="}`); code != 200 || !strings.Contains(body, `"MQ=="`) {
		t.Errorf("range: %d %s", code, body)
	}
	if _, metrics, _ := httpGet(t, addr, "/metrics"); !strings.Contains(metrics, `grpc_server_handled_total{grpc_code="OK",grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"} 1`) {
		t.Error("the put was not counted")
	}
	if slow := logs.FilterMessage("request stats").All(); len(slow) == 0 || slow[0].ContextMap()["remote"] != "127.0.0.1" {
		t.Errorf("slow requests do not say who has asked: %v", slow)
	}
	_, addr = startServer(t, b, func(c *Config) { c.NoGateway = true })
	if code, body := httpPost(t, "http://"+addr+"/v3/kv/range", `{"key":"YQ=="}`); code != 404 {
		t.Errorf("without a gateway: %d %s", code, body)
	}
}

// Requests that have not reached admission share its memory, however many a client sends.
func TestUnfinishedGatewayRequestsShareAdmissionsMemory(t *testing.T) {
	gate := newAdmission(admission.Config{MaxBytes: 4 << 20}, nothingHeld)
	_, addr := startServer(t, newBackend(t, router.Config{}), func(c *Config) { c.Admission = gate })
	put := `{"key":"YQ==","value":"` + strings.Repeat("A", 1<<20)
	awaitHeld := func(enough func(held int) bool) {
		t.Helper()
		deadline := time.After(2 * time.Minute)
		for _, held := gate.Stats(); !enough(int(held)); _, held = gate.Stats() {
			select {
			case <-time.After(time.Millisecond):
			case <-deadline:
				t.Fatalf("%d bytes are held", held)
			}
		}
	}
	var uploads []net.Conn
	for i := range 2 {
		conn, err := net.Dial("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		uploads = append(uploads, conn)
		if _, err := fmt.Fprintf(conn, "POST /v3/kv/put HTTP/1.1\r\nHost: hawser\r\nContent-Length: %d\r\n\r\n%s", len(put)+2, put); err != nil {
			t.Fatal(err)
		}
		awaitHeld(func(held int) bool { return held >= (i+1)*(len(put)-8<<10) })
	}
	url := "http://" + addr + "/v3/kv/put"
	if code, body := httpPost(t, url, put+put[len(put)-1<<20:]+`"}`); code != 500 || !strings.Contains(body, "too many requests") {
		t.Errorf("a further large put: %d %s", code, body)
	}
	if code, body := httpPost(t, url, `{"key":"YQ=="}`); code != 200 {
		t.Errorf("a small put: %d %s", code, body)
	}
	for _, conn := range uploads {
		conn.Close()
	}
	awaitHeld(func(held int) bool { return held == 0 })
	if code, body := httpPost(t, url, put+`"}`); code != 200 {
		t.Errorf("a large put afterwards: %d %s", code, body)
	}
}

// A request does not compete with its own body, even if that exceeds the whole budget.
func TestIdleGatewayAdmitsALargePut(t *testing.T) {
	put := `{"key":"YQ==","value":"` + strings.Repeat("AAAA", 1<<20/3) + `"}`
	for _, budget := range []int64{3 << 20, 3 << 19, 1 << 19} {
		gate := newAdmission(admission.Config{MaxBytes: budget}, nothingHeld)
		_, addr := startServer(t, newBackend(t, router.Config{}), func(c *Config) { c.Admission = gate })
		if code, body := httpPost(t, "http://"+addr+"/v3/kv/put", put); code != 200 {
			t.Errorf("with a budget of %d bytes: %d %s", budget, code, body)
		}
	}
}

// TestGatewayTakesNobodyForHisCertificate: etcd/A5. That of a client says nothing over the
// gateway, so who shows one that would be his name elsewhere is refused.
func TestGatewayTakesNobodyForHisCertificate(t *testing.T) {
	b := newBackend(t, router.Config{})
	for _, tc := range []struct {
		name, header string
		on           bool
		code         int
		text         string
	}{
		{name: "root", on: true, code: 400, text: "CommonName of client"},
		{name: "root", on: true, header: "a", code: 400, text: "CommonName of client"},
		{on: true, code: 400, text: "user name is empty"},
		{on: true, header: "a", code: 200, text: "revision"},
		{name: "root", code: 200, text: "revision"},
	} {
		var view guard.AuthView = fakeauth.Off{}
		if tc.on {
			view = fakeauth.On{Rev: 5}
		}
		s, _ := startServer(t, b, func(c *Config) { c.Guard = fakeauth.NewGuard(&fakeauth.States{Current: view}, fakeauth.Names{}, true) })
		r := httptest.NewRequest(http.MethodPost, "/v3/kv/range", strings.NewReader(`{"key":"YQ=="}`))
		r.TLS = &tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{{Subject: pkix.Name{CommonName: tc.name}}}}}
		if tc.header != "" {
			r.Header.Set("Authorization", tc.header)
		}
		w := httptest.NewRecorder()
		s.newHandler().ServeHTTP(w, r)
		if body := w.Body.String(); w.Code != tc.code || !strings.Contains(body, tc.text) {
			t.Errorf("%+v: %d %s", tc, w.Code, body)
		}
	}
}
