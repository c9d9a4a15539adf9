// Package s3server runs S3 servers on loopback for tests: SeaweedFS, or a small imitation. Both sit
// behind a proxy that injects faults.
package s3server

import (
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync/atomic"
	"testing"
)

// The bucket that exists, and the static credentials. ReadOnlyKey has the same secret.
const (
	Bucket      = "backups"
	AccessKey   = "test-writer-key"
	ReadOnlyKey = "test-reader-key"
	SecretKey   = "test-secret-that-no-output-may-show"
)

// Interceptor handles a request in place of the server, which is next.
type Interceptor func(w http.ResponseWriter, r *http.Request, next http.Handler)

// Server is an S3 endpoint. It stops when its test ends.
type Server struct {
	// Endpoint is its HTTP URL.
	Endpoint string

	backend     http.Handler
	down        atomic.Bool
	interceptor atomic.Pointer[Interceptor]
}

func serve(t testing.TB, backend http.Handler) *Server {
	s := &Server{backend: backend}
	front := httptest.NewServer(s)
	t.Cleanup(func() {
		front.CloseClientConnections()
		front.Close()
	})
	s.Endpoint = front.URL
	return s
}

// Any returns SeaweedFS if HAWSER_WEED names it, and otherwise the imitation.
func Any(t testing.TB) *Server {
	if os.Getenv(weedVariable) != "" {
		return Start(t)
	}
	return Fake(t)
}

func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if s.down.Load() {
		panic(http.ErrAbortHandler)
	} else if intercept := s.interceptor.Load(); intercept != nil {
		(*intercept)(w, r, s.backend)
	} else {
		s.backend.ServeHTTP(w, r)
	}
}

// SetDown starts or ends an outage, in which each request loses its connection.
func (s *Server) SetDown(down bool) { s.down.Store(down) }

// Intercept passes all requests to f until the test ends or stop is called.
func (s *Server) Intercept(t testing.TB, f Interceptor) (stop func()) {
	s.interceptor.Store(&f)
	stop = func() { s.interceptor.CompareAndSwap(&f, nil) }
	t.Cleanup(stop)
	return stop
}

// URL returns a backup location in the bucket.
func (s *Server) URL(prefix string) string { return "s3://" + Bucket + "/" + prefix }

// Env returns the variables that make a process use this server and nothing else: no shared files,
// no instance metadata and no default endpoint.
func (s *Server) Env() []string {
	return []string{
		"AWS_ENDPOINT_URL=" + s.Endpoint, "AWS_ENDPOINT_URL_S3=", "AWS_ENDPOINT_URL_STS=", "AWS_REGION=us-east-1",
		"AWS_ACCESS_KEY_ID=" + AccessKey, "AWS_SECRET_ACCESS_KEY=" + SecretKey, "AWS_SESSION_TOKEN=", "AWS_PROFILE=",
		"AWS_CONFIG_FILE=" + os.DevNull, "AWS_SHARED_CREDENTIALS_FILE=" + os.DevNull,
		"AWS_EC2_METADATA_DISABLED=true", "AWS_EC2_METADATA_SERVICE_ENDPOINT=" + s.Endpoint,
	}
}

// Setenv gives the test's own process Env, and empties all other variables of AWS.
func (s *Server) Setenv(t testing.TB) {
	for _, pair := range os.Environ() {
		if name, _, _ := strings.Cut(pair, "="); strings.HasPrefix(name, "AWS_") {
			t.Setenv(name, "")
		}
	}
	for _, pair := range s.Env() {
		name, value, _ := strings.Cut(pair, "=")
		t.Setenv(name, value)
	}
}
