package membership

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
)

// The code in etcd_*.go finds the members of a new cluster as etcd does: in DNS ([SRV]), or at a
// discovery service ([DiscoveryService]). Both return a value for --initial-cluster, never a partial one.

// SRVResolver is the part of net.Resolver that SRV uses.
type SRVResolver interface {
	LookupSRV(ctx context.Context, service, proto, name string) (string, []*net.SRV, error)
	LookupNetIP(ctx context.Context, network, host string) ([]netip.Addr, error)
}

// SRV is --discovery-srv.
type SRV struct {
	// Suffix is --discovery-srv-name.
	Domain, Suffix string
	// Name and PeerURLs are this node's.
	Name     string
	PeerURLs []url.URL
	// PrivateCA says that peers are not verified against the system's CAs. Otherwise whoever forges
	// a record has a valid certificate, so https targets must be in Domain.
	PrivateCA bool
	Resolver  SRVResolver
	// Attempts are made Pause apart, because new records take time to appear.
	Attempts int
	Pause    time.Duration
	Logger   *zap.Logger
}

// Members returns the members that the records list.
func (s SRV) Members(ctx context.Context) (string, error) {
	for attempt := 1; ; attempt++ {
		members, err := s.lookup(ctx)
		switch {
		case err == nil:
			s.Logger.Info("discovered the initial members", zap.String("members", members))
			return members, nil
		case attempt >= s.Attempts:
			return "", fmt.Errorf("--discovery-srv=%s: %w", s.Domain, err)
		case attempt == 1:
			s.Logger.Warn("discovery failed; retrying", zap.Error(err))
		}
		if !background.Sleep(ctx, s.Pause) {
			return "", ctx.Err()
		}
	}
}

func (s SRV) lookup(ctx context.Context) (string, error) {
	urls, err := s.targets(ctx)
	if err != nil {
		return "", err
	}
	// Addresses are compared only if no name matches, because a stale name may have this node's.
	isOwn := func(u url.URL) bool { return slices.Contains(s.PeerURLs, u) }
	if !slices.ContainsFunc(urls, isOwn) {
		isOwn = func(u url.URL) bool {
			return slices.ContainsFunc(s.PeerURLs, func(own url.URL) bool { return s.sameEndpoint(ctx, own, u) })
		}
	}
	var entries []string
	own := 0
	for _, u := range urls {
		name := u.Host // until that member starts
		if isOwn(u) {
			name = s.Name
			own++
		}
		entries = append(entries, name+"="+u.String())
	}
	switch members := strings.Join(entries, ","); {
	case own == 0:
		return "", fmt.Errorf("cannot find local member %q in SRV records: none of %s matches --initial-advertise-peer-urls", s.Name, members)
	case own == len(urls):
		return "", errors.New("the SRV records list only this node, so they may be incomplete; start a single node without --discovery-srv")
	case own > len(s.PeerURLs):
		return "", fmt.Errorf("several SRV records lead to this node: %s", members)
	default:
		return members, nil
	}
}

// targets returns the URLs of both services, sorted. Unlike etcd, it keeps a target that does not
// resolve and fails if one lookup does, so that all nodes get the same list.
func (s SRV) targets(ctx context.Context) (urls []url.URL, err error) {
	var names []string
	for _, kind := range []struct{ service, scheme string }{{"etcd-server-ssl", "https"}, {"etcd-server", "http"}} {
		if s.Suffix != "" {
			kind.service += "-" + s.Suffix
		}
		names = append(names, "_"+kind.service+"._tcp."+s.Domain)
		_, records, err := s.Resolver.LookupSRV(ctx, kind.service, "tcp", s.Domain)
		if dnsErr := (*net.DNSError)(nil); err != nil && (!errors.As(err, &dnsErr) || !dnsErr.IsNotFound) {
			return nil, err
		}
		for _, r := range records {
			host := strings.TrimSuffix(r.Target, ".")
			if kind.scheme == "https" && !s.PrivateCA && !strings.HasSuffix(strings.ToLower("."+host), strings.ToLower("."+strings.TrimSuffix(s.Domain, "."))) {
				return nil, fmt.Errorf("the target %s is outside the domain; set --peer-trusted-ca-file to allow it", host)
			}
			if host != "" { // "." says that there is no such service
				urls = append(urls, url.URL{Scheme: kind.scheme, Host: net.JoinHostPort(host, strconv.Itoa(int(r.Port)))})
			}
		}
	}
	if len(urls) == 0 {
		return nil, fmt.Errorf("there are no SRV records for %s", strings.Join(names, " or "))
	}
	slices.SortFunc(urls, func(a, b url.URL) int { return strings.Compare(a.String(), b.String()) })
	return slices.Compact(urls), nil
}

func (s SRV) sameEndpoint(ctx context.Context, a, b url.URL) bool {
	if a.Scheme != b.Scheme || a.Port() != b.Port() {
		return false
	}
	others := s.addresses(ctx, b.Hostname())
	return slices.ContainsFunc(s.addresses(ctx, a.Hostname()), func(addr netip.Addr) bool { return slices.Contains(others, addr) })
}

func (s SRV) addresses(ctx context.Context, host string) (addrs []netip.Addr) {
	if addr, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{addr.Unmap()}
	}
	found, _ := s.Resolver.LookupNetIP(ctx, "ip", host) // A name without addresses matches nothing.
	for _, addr := range found {
		addrs = append(addrs, addr.Unmap())
	}
	return addrs
}
