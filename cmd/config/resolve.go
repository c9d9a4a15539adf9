package config

import (
	"context"
	"net"
	"net/url"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/placement/membership"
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
			if !slices.ContainsFunc(all, func(v url.URL) bool { return u == v || !isSocket(u) && membership.SameEndpoint(ctx, lookupHost, u, v) }) {
				return false
			}
		}
		return true
	}
	return covers(a, b) && covers(b, a)
}
