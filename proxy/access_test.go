package proxy

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/hawser-kv/hawser/proxy/router"
)

// TestWhichPagesAndHostsHTTPIsFor: etcd/H1, etcd/H2.
func TestWhichPagesAndHostsHTTPIsFor(t *testing.T) {
	b := newBackend(t, router.Config{})
	s, _ := startServer(t, b, func(c *Config) {
		c.Origins, c.Hosts = []string{"https://board.example", "http://other:81"}, []string{"db.example", "::1"}
	})
	for _, tc := range []struct {
		method, url, origin string
		socket              bool
		code                int
		allowed             string
	}{
		{url: "http://db.example:2379/version", code: 200},
		{url: "http://db.example/version", code: 200},
		{url: "http://[::1]:2379/version", code: 200},
		{url: "http://evil.example/version", code: 421},
		{url: "http://evil.example/v3/kv/range", method: "POST", code: 421},
		{url: "https://evil.example/version", code: 200},
		{url: "http://db.example/version", origin: "https://board.example", code: 200, allowed: "https://board.example"},
		{url: "http://db.example/version", origin: "http://other", code: 200},
		{url: "http://db.example/v3/kv/put", method: "OPTIONS", origin: "http://other:81", code: 200, allowed: "http://other:81"},
		{url: "http://db.example/v3/kv/put", method: "OPTIONS", origin: "http://other", code: 200},
		// The last two are let through to the gateway, which cannot take over a recorder.
		{url: "http://db.example/v3/watch", socket: true, origin: "http://other", code: 403},
		{url: "http://db.example/v3/watch", socket: true, origin: "http://db.example", code: 500},
		{url: "http://db.example/v3/watch", socket: true, origin: "http://other:81", code: 500, allowed: "http://other:81"},
	} {
		if tc.method == "" {
			tc.method = http.MethodGet
		}
		r := httptest.NewRequest(tc.method, tc.url, nil)
		if tc.origin != "" {
			r.Header.Set("Origin", tc.origin)
		}
		if tc.socket {
			for name, value := range map[string]string{
				"Connection": "Upgrade", "Upgrade": "websocket", "Sec-Websocket-Version": "13", "Sec-Websocket-Key": "MDEyMzQ1Njc4OTAxMjM0NQ==",
			} {
				r.Header.Set(name, value)
			}
		}
		w := httptest.NewRecorder()
		s.newHandler().ServeHTTP(w, r)
		if allowed := w.Header().Get("Access-Control-Allow-Origin"); w.Code != tc.code || allowed != tc.allowed {
			t.Errorf("%+v: %d, allowed %q", tc, w.Code, allowed)
		}
	}
}

// TestStrangersDoNotFillTheLog: a request for another host needs no password, and costs nothing.
func TestStrangersDoNotFillTheLog(t *testing.T) {
	warnings, log := observer.New(zap.WarnLevel)
	s, _ := startServer(t, newBackend(t, router.Config{}), func(c *Config) {
		c.Hosts, c.Logger = []string{"db.example"}, zap.New(warnings)
	})
	handler := s.newHandler()
	for range 1000 {
		handler.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "http://evil.example/version", nil))
	}
	if n := log.Len(); n == 0 || n > 100 {
		t.Errorf("%d lines for 1000 requests", n)
	}
}
