package peernet

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
)

// Resolver is the part of net.Resolver that CheckCaller uses.
type Resolver interface {
	LookupAddr(ctx context.Context, address string) ([]string, error)
	LookupNetIP(ctx context.Context, network, host string) ([]netip.Addr, error)
}

// CheckCaller applies etcd's rule for peers: a client certificate that lists addresses or DNS names must list
// the address that the client calls from.
func CheckCaller(ctx context.Context, resolver Resolver, cert *x509.Certificate, caller net.IP) error {
	if len(cert.IPAddresses)+len(cert.DNSNames) == 0 || slices.ContainsFunc(cert.IPAddresses, caller.Equal) {
		return nil
	}
	// The lookups run side by side: one name that does not resolve must not delay a match.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		matches bool
		err     error
	}
	results := make(chan result, len(cert.DNSNames)+1)
	lookups := 0
	for _, name := range cert.DNSNames {
		if strings.HasPrefix(name, "*.") {
			continue
		}
		lookups++
		go func() {
			addresses, err := resolver.LookupNetIP(ctx, "ip", name)
			results <- result{slices.ContainsFunc(addresses, func(a netip.Addr) bool { return caller.Equal(a.AsSlice()) }), err}
		}()
	}
	if len(cert.DNSNames) > 0 {
		lookups++
		go func() {
			hosts, err := resolver.LookupAddr(ctx, caller.String())
			results <- result{slices.ContainsFunc(hosts, func(host string) bool { return listsHost(cert, host) }), err}
		}()
	}
	problems := []error{fmt.Errorf("the certificate is for the addresses %v and the names %q, but the caller is %v; "+
		"add its address to the certificate, or set --peer-skip-client-san-verification", cert.IPAddresses, cert.DNSNames, caller)}
	for range lookups {
		r := <-results
		if r.matches {
			return nil
		}
		problems = append(problems, r.err)
	}
	return errors.Join(problems...)
}

// listsHost reports whether a name from a reverse lookup is in the certificate. As in etcd, a
// wildcard stands for any number of labels.
func listsHost(cert *x509.Certificate, host string) bool {
	host = strings.TrimSuffix(host, ".")
	return slices.ContainsFunc(cert.DNSNames, func(name string) bool {
		return name == host || strings.HasPrefix(name, "*.") && strings.HasSuffix(host, name[1:])
	})
}
