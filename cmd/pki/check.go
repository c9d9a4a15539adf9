package pki

import (
	"cmp"
	"crypto/x509"
	"encoding/hex"
	"fmt"
	"math/big"
	"slices"
	"strings"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// Differences says in sentences where the servers of a status do not use the directory's files, and where the directory
// lacks revocations. Before the step Retire, it also names those who are connected with a certificate of an old CA.
func (d *Directory) Differences(servers []*adminpb.ServerTLS, before Step) (found []string, _ error) {
	all, err := d.Certificates()
	if err != nil {
		return nil, err
	}
	if len(servers) == 0 {
		return []string{"the server lists no TLS files; upgrade it"}, nil
	}
	for _, a := range d.authorities {
		if a.behind != "" {
			found = append(found, fmt.Sprintf("%s lacks revocations that %s has; run `hawser cert sync`", d.relative(a.listFile), a.behind))
		}
	}
	for _, server := range servers {
		note := func(format string, args ...any) {
			found = append(found, cmp.Or(server.Server.GetName(), "a server")+": "+fmt.Sprintf(format, args...))
		}
		if server.Server.GetLapsed() { // Like one that is stopped, it has no clients.
			continue
		}
		if why := server.Server.GetError(); why != "" {
			note("%s", why)
			continue
		}
		inUse := map[string]*adminpb.TLSFile{}
		for _, f := range server.Files {
			if inUse[f.Flag] = f; f.Rejected+f.Fault != "" {
				note("%s: %s", f.Path, cmp.Or(f.Rejected, f.Fault))
			}
		}
		if len(inUse) == 0 {
			note("uses no TLS")
		}
		for i, p := range ports {
			a := d.authorityOf(i)
			bundle, list := inUse[p.prefix+"trusted-ca-file"], inUse[p.name+"-crl-file"]
			if bundle != nil && !sameFingerprints(bundle, a.trusted, func(c *x509.Certificate) []byte { return c.Raw }) {
				note("%s differs from %s", bundle.Path, d.relative(a.bundleFile))
			}
			for _, c := range bundle.GetConnected() {
				if before == Retire && len(a.signers) > 1 && c.Ca == adminpb.Fingerprint(a.signers[0].certificate().Raw) {
					advice := "restart each with its new one"
					if p.name == "peer" {
						advice = "each reconnects by itself once it has its new one"
					}
					note("still has %s connections with the old certificate of %s; %s", p.name, strings.Join(c.Subjects, " and "), advice)
				}
			}
			for _, s := range a.signers {
				if lacking := a.revokedOnlyAt(bundle, s); len(lacking) > 0 {
					note("remembers %s that %s lacks; run `hawser cert sync`", risk.Amount(len(lacking), "revocation"), d.relative(a.listFile))
				}
			}
			revokes := slices.ContainsFunc(a.lists, func(l *x509.RevocationList) bool { return len(l.RevokedCertificateEntries) > 0 })
			if revokes && bundle != nil && list == nil {
				note("has no --%s-crl-file, so it accepts what %s revokes", p.name, d.relative(a.listFile))
			} else if revokes && list != nil && !sameFingerprints(list, a.lists, func(l *x509.RevocationList) []byte { return l.Raw }) {
				note("%s differs from %s", list.Path, d.relative(a.listFile))
			}
			for _, flag := range []string{"cert-file", "client-cert-file"} {
				f := inUse[p.prefix+flag]
				if f != nil && !slices.ContainsFunc(all, func(c Certificate) bool {
					return !c.Missing && slices.Index(f.Fingerprints, adminpb.Fingerprint(c.Raw)) == 0
				}) {
					note("%s is not a current certificate of this directory", f.Path)
				}
			}
		}
	}
	return found, nil
}

// sameFingerprints reports whether a server uses exactly some certificates or lists, in any order.
func sameFingerprints[T any](f *adminpb.TLSFile, wanted []T, der func(T) []byte) bool {
	var fingerprints []string
	for _, w := range wanted {
		fingerprints = append(fingerprints, adminpb.Fingerprint(der(w)))
	}
	set := func(s []string) []string { return slices.Compact(slices.Sorted(slices.Values(s))) }
	return slices.Equal(set(fingerprints), set(f.Fingerprints))
}

// revokedOnlyAt returns the serial numbers of a CA that a server refuses, and that the authority's lists lack.
func (a *authority) revokedOnlyAt(bundle *adminpb.TLSFile, s *signer) (serials []*big.Int) {
	ca := s.certificate()
	for _, r := range bundle.GetRevocations() {
		hasKey := r.Key == adminpb.Fingerprint(ca.RawSubjectPublicKeyInfo)
		hasKeyID := r.Key == "" && r.KeyId != "" && r.KeyId == hex.EncodeToString(ca.SubjectKeyId)
		if !hasKey && !hasKeyID {
			continue
		}
		for _, text := range r.Serials {
			serial, ok := new(big.Int).SetString(text, 16)
			if ok && !a.revokedBy(ca)[text] {
				serials = append(serials, serial)
			}
		}
	}
	return serials
}

// Sync adds the revocations that the servers of a status remember to the lists, and writes these for every server.
func (d *Directory) Sync(servers []*adminpb.ServerTLS) error {
	for i, p := range ports {
		a := d.authorityOf(i)
		if _, err := d.signerOf(a); err != nil {
			return err
		}
		for _, s := range a.signers {
			var serials []*big.Int
			for _, server := range servers {
				if j := slices.IndexFunc(server.Files, func(f *adminpb.TLSFile) bool { return f.Flag == p.prefix+"trusted-ca-file" }); j >= 0 {
					serials = append(serials, a.revokedOnlyAt(server.Files[j], s)...)
				}
			}
			if err := a.revoke(s, serials...); err != nil {
				return err
			}
		}
	}
	return d.publish(d.authorities...)
}
