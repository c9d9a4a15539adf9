package membership

import (
	"context"
	"net"
	"net/netip"
	"net/url"
	"strconv"
	"strings"
	"testing"

	"go.uber.org/zap"
)

// zone is a resolver. A service has targets, HOST:PORT, or "fail"; a host has an address.
type zone map[string]string

func (z zone) LookupSRV(_ context.Context, service, proto, name string) (string, []*net.SRV, error) {
	targets, found := z["_"+service+"._"+proto+"."+name]
	if !found || targets == "fail" {
		return "", nil, &net.DNSError{Err: "lookup failed", IsNotFound: !found}
	}
	var records []*net.SRV
	for _, target := range strings.Fields(targets) {
		host, port, _ := strings.Cut(target, ":")
		number, _ := strconv.Atoi(port)
		records = append(records, &net.SRV{Target: host + ".", Port: uint16(number)})
	}
	return "", records, nil
}

func (z zone) LookupNetIP(_ context.Context, _, host string) ([]netip.Addr, error) {
	addr, err := netip.ParseAddr(z[host])
	if err != nil {
		return nil, err
	}
	return []netip.Addr{addr}, nil
}

func TestSRV(t *testing.T) {
	const plain, secure = "_etcd-server._tcp.x.test", "_etcd-server-ssl._tcp.x.test"
	for name, c := range map[string]struct {
		zone              zone
		own, suffix, want string
	}{
		"targets that do not resolve stay": {zone: zone{plain: "b.x.test:1 a.x.test:1"}, want: "me=http://a.x.test:1,b.x.test:1=http://b.x.test:1"},
		"both services":                    {zone: zone{plain: "a.x.test:1", secure: "b.x.test:1"}, want: "me=http://a.x.test:1,b.x.test:1=https://b.x.test:1"},
		"suffix": {
			zone: zone{plain: "z.x.test:1", "_etcd-server-p._tcp.x.test": "a.x.test:1 b.x.test:1"}, suffix: "p", want: "me=http://a.x.test:1,b.x.test:1=",
		},
		"own address": {zone: zone{plain: "a.x.test:1 b.x.test:1", "b.x.test": "192.0.2.1"}, own: "http://192.0.2.1:1", want: ",me=http://b.x.test:1"},
		"stale name": {
			zone: zone{plain: "a.x.test:1 b.x.test:1", "a.x.test": "192.0.2.1", "b.x.test": "192.0.2.1"}, want: "me=http://a.x.test:1,b.x.test:1=",
		},
		"ambiguous address": {
			zone: zone{plain: "a.x.test:1 b.x.test:1 c.x.test:1", "a.x.test": "192.0.2.1", "b.x.test": "192.0.2.1"}, own: "http://192.0.2.1:1", want: "several SRV records",
		},
		"one lookup fails": {zone: zone{plain: "a.x.test:1 b.x.test:1", secure: "fail"}, want: "lookup failed"},
		"no records":       {want: "no SRV records for " + secure + " or " + plain},
		"not listed":       {zone: zone{plain: "b.x.test:1 c.x.test:1"}, want: "cannot find local member"},
		"alone":            {zone: zone{plain: "a.x.test:1"}, want: "only this node"},
		"foreign target":   {zone: zone{plain: "a.x.test:1", secure: "ax.test:1"}, want: "outside the domain"},
	} {
		if c.own == "" {
			c.own = "http://a.x.test:1"
		}
		own, err := url.Parse(c.own)
		if err != nil {
			t.Fatal(err)
		}
		got, err := SRV{Domain: "x.test", Suffix: c.suffix, Name: "me", PeerURLs: []url.URL{*own}, Resolver: c.zone, Attempts: 2, Logger: zap.NewNop()}.Members(t.Context())
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, c.want) || (err == nil) != strings.Contains(c.want, "me=") {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
