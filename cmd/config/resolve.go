package config

import (
	"context"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"time"
)

// resolveTimeout bounds the DNS lookups of one comparison.
const resolveTimeout = 10 * time.Second

// lookupHost is replaced in tests.
var lookupHost = net.DefaultResolver.LookupNetIP

// sameEndpoints reports whether two lists name the same endpoints once host names are resolved.
func sameEndpoints(a, b []url.URL) bool {
	ctx, cancel := context.WithTimeout(context.Background(), resolveTimeout)
	defer cancel()
	covers := func(all, some []url.URL) bool {
		for _, u := range some {
			if !slices.ContainsFunc(all, func(v url.URL) bool { return sameEndpoint(ctx, u, v) }) {
				return false
			}
		}
		return true
	}
	return covers(a, b) && covers(b, a)
}

func sameEndpoint(ctx context.Context, u, v url.URL) bool {
	if u == v {
		return true
	}
	if isSocket(u) || u.Scheme != v.Scheme || u.Port() != v.Port() {
		return false
	}
	others := addressesOf(ctx, v.Hostname())
	return slices.ContainsFunc(addressesOf(ctx, u.Hostname()), func(a netip.Addr) bool { return slices.Contains(others, a) })
}

func addressesOf(ctx context.Context, host string) []netip.Addr {
	if a, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{a.Unmap()}
	}
	list, _ := lookupHost(ctx, "ip", host) // a name without addresses matches nothing
	for i := range list {
		list[i] = list[i].Unmap()
	}
	return list
}
