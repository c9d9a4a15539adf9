package main

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"net"
	"os"
	"slices"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/certificates"
)

// TestCommandsTakeCertificates: by etcdctl's flags and by its variables.
func TestCommandsTakeCertificates(t *testing.T) {
	ca := certificates.NewAuthority(t)
	pair := ca.Issue(t, "x", nil)
	own, err := tls.LoadX509KeyPair(pair.Cert, pair.Key)
	if err != nil {
		t.Fatal(err)
	}
	authority, err := os.ReadFile(ca.File)
	if err != nil {
		t.Fatal(err)
	}
	clients := x509.NewCertPool()
	clients.AppendCertsFromPEM(authority)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := grpc.NewServer(grpc.Creds(credentials.NewTLS(&tls.Config{
		Certificates: []tls.Certificate{own}, ClientCAs: clients, ClientAuth: tls.RequireAndVerifyClientCert,
	})))
	adminpb.RegisterAdminServer(s, newFakeAdmin())
	go func() { _ = s.Serve(l) }() // until Stop
	t.Cleanup(s.Stop)
	address := l.Addr().String()

	files := []string{"--cacert", ca.File, "--cert", pair.Cert, "--key", pair.Key}
	variables := []string{"ETCDCTL_ENDPOINTS=https://" + address, "ETCDCTL_CACERT=" + ca.File, "ETCDCTL_CERT=" + pair.Cert, "ETCDCTL_KEY=" + pair.Key}
	for _, c := range []struct {
		what    string
		args    []string
		environ []string
		code    int
	}{
		{"flags and https", append(files, "--endpoints", "https://"+address), nil, 0},
		{"flags alone", append(files, "--endpoints", address), nil, 0},
		{"variables", nil, variables, 0},
		{"a flag before its variable", []string{"--endpoints", "https://" + address}, append(slices.Clone(variables[1:]), "ETCDCTL_ENDPOINTS=127.0.0.1:1"), 0},
		{"any server", []string{"--insecure-skip-tls-verify", "--cert", pair.Cert, "--key", pair.Key, "--endpoints", address}, nil, 0},
		{"http, whatever flags there are", append(files, "--endpoints", "http://"+address), nil, exitNoAnswer},
		{"no certificate", []string{"--cacert", ca.File, "--endpoints", address}, nil, exitNoAnswer},
		{"an authority that the system does not know", []string{"--cert", pair.Cert, "--key", pair.Key, "--endpoints", address}, nil, exitNoAnswer},
		{"a bad variable", nil, []string{"ETCDCTL_DIAL_TIMEOUT=soon"}, exitUsage},
	} {
		var out, errs bytes.Buffer
		a := &app{stdout: &out, stderr: &errs, environ: c.environ}
		if code := a.run(append([]string{"range", "list"}, c.args...)); code != c.code {
			t.Errorf("%s: code %d, want %d: %s", c.what, code, c.code, errs.String())
		}
	}
}
