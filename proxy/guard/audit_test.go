package guard_test

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"net"
	"testing"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"github.com/hawser-kv/hawser/proxy/audit"
	"github.com/hawser-kv/hawser/proxy/guard"
	"github.com/hawser-kv/hawser/tests/support/fakeauth"
)

func TestAuditNamesTheCertificateWhateverTheHeadersSay(t *testing.T) {
	state := tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{{Subject: pkix.Name{CommonName: "apiserver"}}}}}
	ctx := peer.NewContext(t.Context(), &peer.Peer{Addr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 9}, AuthInfo: credentials.TLSInfo{State: state}})
	for _, tc := range []struct {
		auth    guard.Auth
		headers metadata.MD
		user    string
	}{
		{fakeauth.Off{}, nil, ""},
		{fakeauth.Enabled{}, nil, "apiserver"},
		{fakeauth.Enabled{}, metadata.Pairs("grpcgateway-accept", "*/*", "x-forwarded-for", "claimed", "certificate-name-bin", "root"), ""},
	} {
		want := audit.Caller{User: tc.user, Certificate: "apiserver", Remote: "127.0.0.1:9"}
		if got := fakeauth.NewGuard(tc.auth, nil, true).AuditCaller(metadata.NewIncomingContext(ctx, tc.headers)); got != want {
			t.Errorf("%T with %v: %+v, want %+v", tc.auth, tc.headers, got, want)
		}
	}
}
