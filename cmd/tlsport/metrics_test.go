package tlsport

import (
	"crypto/x509"
	"errors"
	"maps"
	"os"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/logging"
	"github.com/hawser-kv/hawser/internal/textfile"
	"github.com/hawser-kv/hawser/tests/support/certificates"
)

func TestCertificateExpiryFollowsTheFiles(t *testing.T) {
	ca, soon := certificates.NewAuthority(t), time.Now().Add(time.Hour)
	until := func(at time.Time) certificates.Pair {
		return ca.Issue(t, "node", func(c *x509.Certificate) { c.NotAfter = at })
	}
	appendTo := func(file string, other certificates.Pair) {
		first, err1 := os.ReadFile(file)
		second, err2 := os.ReadFile(other.Cert)
		if err := errors.Join(err1, err2, os.WriteFile(file, append(first, second...), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	own, err := textfile.Certificates(ca.File)
	if err != nil {
		t.Fatal(err)
	}
	caExpires := own[0].NotAfter.Unix()
	// Neither has signed the node's certificate.
	appendTo(ca.File, until(soon))
	appendTo(ca.File, until(soon.AddDate(1, 0, 0)))
	pair := until(soon)

	var port Port
	registry := prometheus.NewRegistry()
	registry.MustRegister(logging.Collector(func(out logging.Samples) { Collect(port.Report(time.Now()), out) }))
	if err := port.Open("peer", transport.TLSInfo{CertFile: pair.Cert, KeyFile: pair.Key, TrustedCAFile: ca.File}, PeerRole{}, NoStore{}, zap.NewNop()); err != nil {
		t.Fatal(err)
	}
	want := func(when string, at time.Time) {
		t.Helper()
		families, err := registry.Gather()
		if err != nil {
			t.Fatal(err)
		}
		got := map[string]int64{}
		for _, m := range families[0].Metric {
			got[m.Label[0].GetValue()] = int64(m.Gauge.GetValue())
		}
		if want := map[string]int64{"peer-cert-file": at.Unix(), "peer-trusted-ca-file": caExpires}; !maps.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", when, got, want)
		}
	}
	want("at first", soon)
	pair.Replace(t, until(soon.Add(2*time.Hour)))
	want("after a renewal", soon.Add(2*time.Hour))
	appendTo(pair.Cert, until(soon.Add(time.Hour)))
	want("with a chain", soon.Add(time.Hour))
	if err := os.Remove(pair.Cert); err != nil {
		t.Fatal(err)
	}
	want("without the file", soon.Add(time.Hour))
}
