package admin

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// expiryNotice is how long before a certificate expires the status warns of it.
const expiryNotice = 30 * 24 * time.Hour

// tlsProblems returns the TLS files that are rejected or fail connections, and the servers that accept a revoked certificate.
// Its warnings are of certificates that expire soon, and of outdated lists that have let nobody in.
func (v *clusterView) tlsProblems(now time.Time) (problems, warnings problemList) {
	for _, s := range v.tls {
		who, node := "Node "+v.nodes.Label(s.Server.Id), s.Server.Id
		if s.Server.Proxy {
			who, node = fmt.Sprintf("Proxy %q (%x)", s.Server.Name, s.Server.Id), 0
		}
		add := func(to *problemList, kind, format string, args ...any) {
			to.add(kind, "hawser cluster status", "%s%s", who, fmt.Sprintf(format, args...)).NodeId = node
		}
		for _, f := range s.Files {
			if f.Rejected != "" {
				add(&problems, "certificate-unusable", " has rejected the new %s, and uses the previous one: --%s: %s. Correct the file before you restart any node.", f.Path, f.Flag, f.Rejected)
			}
			if f.Outdated != "" {
				add(&warnings, "revocation-list-outdated", " has a revocation list that is out of date: --%s=%s: %s. Replace the file.", f.Flag, f.Path, f.Outdated)
			}
			if f.Unsaved != "" {
				add(&warnings, "revocations-unsaved", " cannot store the revocations of %s, so an older list would undo them after a restart: %s.", f.Path, f.Unsaved)
			}
			if other, ca := v.revokesMore(f); other != nil {
				add(&problems, "revocation-list-outdated", " accepts certificates of %q that %q has revoked, so its revocation list is out of date or missing. Give it the current one in --%s.",
					ca, other.Name, listFlag(f))
			}
			if expires := time.UnixMilli(f.ExpiresUnixMs); f.Fault != "" {
				add(&problems, "certificate-unusable", " has a TLS file that fails new connections: --%s: %s. Replace %s before you restart any node.", f.Flag, f.Fault, f.Path)
			} else if f.ExpiresUnixMs != 0 && expires.Sub(now) < expiryNotice {
				add(&warnings, "certificate-expiring", " has a certificate that expires at %s: --%s=%s. Renew it.", expires.UTC().Format(time.RFC3339), f.Flag, f.Path)
			}
		}
	}
	return problems, warnings
}

// listFlag returns the flag of the revocation lists that go with a CA bundle.
func listFlag(bundle *adminpb.TLSFile) string {
	if strings.HasPrefix(bundle.Flag, "peer-") {
		return "peer-crl-file"
	}
	return "client-crl-file"
}

// revokesMore returns a server that refuses a certificate which the port of a CA bundle accepts, and the name of its CA.
func (v *clusterView) revokesMore(bundle *adminpb.TLSFile) (*adminpb.ServerAnswer, string) {
	for _, s := range v.tls {
		for _, f := range s.Files {
			if f == bundle || f.Flag != bundle.Flag {
				continue
			}
			for _, own := range bundle.Revocations {
				if slices.ContainsFunc(f.Revocations, func(other *adminpb.TLSRevocations) bool { return lacksSomeOf(own, other) }) {
					return s.Server, own.Name
				}
			}
		}
	}
	return nil, ""
}

// lacksSomeOf reports whether two servers speak of the same CA, and the other is known to refuse more of its certificates.
func lacksSomeOf(own, other *adminpb.TLSRevocations) bool {
	if cmp.Or(own.Key, own.KeyId, own.Name) != cmp.Or(other.Key, other.KeyId, other.Name) {
		return false
	}
	isComplete := int(own.Count) == len(own.Serials)
	if own.Count < other.Count || !isComplete {
		return own.Count < other.Count
	}
	sorted := slices.Sorted(slices.Values(own.Serials))
	return slices.ContainsFunc(other.Serials, func(serial string) bool {
		_, found := slices.BinarySearch(sorted, serial)
		return !found
	})
}
