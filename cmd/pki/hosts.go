package pki

import (
	"crypto/x509"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strings"
)

// hostPattern matches DNS names, but no mistyped IP address.
const hostPattern = `^([a-z0-9_][a-z0-9_-]{0,62}\.){0,16}[0-9]*[a-z][a-z0-9_-]{0,62}$`

// loopbackHosts are added to a server's certificate for the clients on its machine, unless the CA forbids them.
var loopbackHosts = []string{"localhost", "127.0.0.1"}

// parseHost returns an IP address, a DNS name or a wildcard in the form that certificates have, which is without a final dot.
func parseHost(text string) (string, error) {
	if ip := net.ParseIP(strings.Trim(text, "[]")); ip != nil && !ip.IsUnspecified() {
		return ip.String(), nil
	}
	host := strings.TrimSuffix(strings.ToLower(text), ".")
	name, isWildcard := strings.CutPrefix(host, "*.")
	if strings.Contains(name, "*") || isWildcard && !strings.Contains(name, ".") {
		return "", PlanError{fmt.Errorf("%.80q is no wildcard that clients accept; write it like *.example.com", text)}
	}
	if !regexp.MustCompile(hostPattern).MatchString(name) {
		return "", PlanError{fmt.Errorf("%.80q is not the IP address or DNS name of a machine", text)}
	}
	return host, nil
}

func parseHosts(texts []string) (hosts []string, _ error) {
	for _, text := range texts {
		host, err := parseHost(text)
		if err != nil {
			return nil, err
		}
		hosts = append(hosts, host)
	}
	return hosts, nil
}

// Hosts returns the DNS names and IP addresses of a certificate.
func Hosts(c *x509.Certificate) []string {
	hosts := slices.Clone(c.DNSNames)
	for _, ip := range c.IPAddresses {
		hosts = append(hosts, ip.String())
	}
	return hosts
}

// withHosts returns a copy of a certificate that names each of the hosts once, and no other.
func withHosts(like x509.Certificate, hosts ...string) *x509.Certificate {
	like.DNSNames = nil
	like.IPAddresses = nil
	for i, host := range hosts {
		if slices.Contains(hosts[:i], host) {
			continue
		}
		if ip := net.ParseIP(host); ip != nil {
			like.IPAddresses = append(like.IPAddresses, ip)
		} else {
			like.DNSNames = append(like.DNSNames, host)
		}
	}
	return &like
}
