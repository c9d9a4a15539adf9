package admin

import (
	"fmt"
	"time"
)

// expiryNotice is how long before a certificate expires the status warns of it.
const expiryNotice = 30 * 24 * time.Hour

// tlsProblems returns the TLS files that are rejected or fail connections, and warnings of those that expire soon.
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
			if expires := time.UnixMilli(f.ExpiresUnixMs); f.Fault != "" {
				add(&problems, "certificate-unusable", " has a TLS file that fails new connections: --%s: %s. Replace %s before you restart any node.", f.Flag, f.Fault, f.Path)
			} else if f.ExpiresUnixMs != 0 && expires.Sub(now) < expiryNotice {
				add(&warnings, "certificate-expiring", " has a certificate that expires at %s: --%s=%s. Renew it.", expires.UTC().Format(time.RFC3339), f.Flag, f.Path)
			}
		}
	}
	return problems, warnings
}
