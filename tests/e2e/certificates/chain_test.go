package certificates

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"slices"
	"testing"
)

func TestClientsGetTheRootAndServersDoNot(t *testing.T) {
	s := newSite(t)
	root, _ := s.intermediate(unchanged, unchanged)
	want := func(dir string) {
		t.Helper()
		s.verifyAsOpenSSL(dir+"/n1/server.crt", dir+"/operator/ca.crt", "h")
		if slices.ContainsFunc(s.certificates(dir+"/n1/ca.crt"), root.Equal) {
			t.Errorf("the servers of %s trust all that the root has signed", dir)
		}
	}
	s.run("init p n1=h" + viaIntermediate)
	want("p")
	s.run("cert --dir p issue x", "cert --dir p revoke x", "cert --dir p renew", "init s n1=h"+shareCA)
	want("p")
	want("s")

	s.issue("corp/next", root, asCA)
	s.join("corp/next-chain.crt", "corp/top.crt", "corp/next.crt") // The root may come first.
	for _, step := range []string{"trust --ca corp/next-chain.crt --ca-key corp/next.key", "reissue", "retire"} {
		s.run("cert --dir p rotate " + step + " --skip-check")
		want("p")
	}

	// Release 0.9.0 kept the root only beside the key.
	s.join("s/operator/ca.crt", "corp/sub.crt")
	s.run("cert --dir s renew")
	want("s")

	s.refuses("init t n1=h --ca corp/sub.crt --ca-key corp/sub.key", "append the CAs up to the root")
}

// OpenSSL takes a certificate with its issuer's name for a root, unless key identifiers tell the two apart.
func TestACertificateMayHaveTheNameOfItsCA(t *testing.T) {
	s := newSite(t)
	named := func(c *x509.Certificate) { c.Subject.CommonName = "etcd" }
	root := s.issue("corp/top", nil, asCA, named)
	ca := s.issue("corp/sub", root, asCA, named, func(c *x509.Certificate) { c.AuthorityKeyId = root.SubjectKeyId })
	s.join("corp/chain.crt", "corp/sub.crt", "corp/top.crt")
	s.refuses("init p etcd=h --ca corp/sub.crt --ca-key corp/sub.key", "append the CAs up to the root")
	s.run("init p etcd=h" + viaIntermediate)
	s.verifyAsOpenSSL("p/etcd/server.crt", "p/operator/ca.crt", "h")
	server := s.leaf("p/etcd/server.crt")
	if len(server.SubjectKeyId) == 0 || !slices.Equal(server.AuthorityKeyId, ca.SubjectKeyId) {
		t.Errorf("the key identifiers are %x and %x", server.SubjectKeyId, server.AuthorityKeyId)
	}
}

func onlyExample(c *x509.Certificate) { c.PermittedDNSDomains = []string{"example.com"} }

func TestNameConstraintsOfTheWholeChainApply(t *testing.T) {
	for name, changes := range map[string][2]func(*x509.Certificate){"of the root": {onlyExample, unchanged}, "of the CA": {unchanged, onlyExample}} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t)
			s.intermediate(changes[0], changes[1])
			s.refuses("init bad n1=n1.example.org"+viaIntermediate, "cannot sign")
			s.refuses("init dotted n1.site=10.0.0.1"+viaIntermediate, "without a dot")
			s.run("init p n1=n1.example.com" + viaIntermediate)
			s.verifyAsOpenSSL("p/n1/server.crt", "corp/top.crt", "n1.example.com")
			s.run("cert --dir p renew")
		})
	}
}

func TestARenewalDropsALoopbackNameThatTheRootForbids(t *testing.T) {
	s := newSite(t)
	_, ca := s.intermediate(onlyExample, unchanged)
	s.join("f/ca.crt", "corp/chain.crt")
	s.join("f/ca.key", "corp/sub.key")
	s.issue("f/server", ca, func(c *x509.Certificate) { c.DNSNames = []string{"n1.example.com", "localhost"} })
	s.run("cert --dir f renew")
	s.verifyAsOpenSSL("f/server.crt", "corp/top.crt", "n1.example.com")
}

func TestARootThatForbidsTheCertificatesIsRefused(t *testing.T) {
	type subtree struct{ Base asn1.RawValue }
	organization, _ := asn1.Marshal(pkix.Name{Organization: []string{"Example"}}.ToRDNSequence())
	subjects, _ := asn1.Marshal(struct {
		Permitted []subtree `asn1:"tag:0"`
	}{[]subtree{{asn1.RawValue{Class: asn1.ClassContextSpecific, Tag: 4, IsCompound: true, Bytes: organization}}}})
	for cause, change := range map[string]func(*x509.Certificate){
		"is valid only from":     endsIn(-day / 2),
		"path length":            func(c *x509.Certificate) { c.MaxPathLenZero = true },
		"incompatible key usage": func(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth} },
		"forbid that subject": func(c *x509.Certificate) {
			c.ExtraExtensions = []pkix.Extension{{Id: asn1.ObjectIdentifier{2, 5, 29, 30}, Value: subjects}}
		},
	} {
		s := newSite(t)
		s.intermediate(change, unchanged)
		s.refuses("init p n1=h"+viaIntermediate, cause)
	}
}

func TestWildcardsAndFinalDots(t *testing.T) {
	s := newSite(t)
	s.run("init p n1=N1.example.com.:2379,*.etcd.example.com,lb.example.com.", "init p n1=n1.example.com", "cert --dir p issue px --hosts *.PX.example.com.,px.example.com.", "cert --dir p renew")
	for _, host := range []string{"n1.example.com", "a.etcd.example.com", "lb.example.com"} {
		s.verifyAsOpenSSL("p/n1/server.crt", "p/operator/ca.crt", host)
	}
	s.verifyAsOpenSSL("p/px/server.crt", "p/operator/ca.crt", "a.px.example.com")
	s.refuses("init q n1=*.example.com", "must come after it")
	for _, host := range []string{"*", "*.com", "a*.example.com", "a.*.example.com"} {
		s.refuses("init q n1=h,"+host, "no wildcard that clients accept")
	}
	s.refuses("init q n1=h..", "not the IP address")
}
