package config

import (
	"errors"
	"fmt"
	"net/url"
	"slices"

	"go.etcd.io/etcd/client/pkg/v3/tlsutil"
	"go.etcd.io/etcd/client/pkg/v3/transport"
)

// tlsOptions are the flags that protect the ports.
func (c *Config) tlsOptions() []option {
	return slices.Concat(
		portTLSOptions("", "client", &c.ClientTLS, &c.ClientAutoTLS),
		[]option{
			fileOption("client-crl-file", "revocation list for client certificates", &c.ClientTLS.CRLFile),
			allowListOption("client-cert-allowed-cn", "common names allowed in client certificates", &c.ClientTLS.AllowedCNs),
			allowListOption("client-cert-allowed-hostname", "host names allowed in client certificates", &c.ClientTLS.AllowedHostnames),
		},
		portTLSOptions("peer-", "peer", &c.PeerTLS, &c.PeerAutoTLS),
		[]option{
			fileOption("peer-crl-file", "revocation list for peer certificates", &c.PeerTLS.CRLFile),
			allowListOption("peer-cert-allowed-cn", "common names allowed in peer certificates", &c.PeerTLS.AllowedCNs),
			allowListOption("peer-cert-allowed-hostname", "host names allowed in peer certificates", &c.PeerTLS.AllowedHostnames),
			boolOption("peer-skip-client-san-verification", "do not check a peer's address against its certificate", &c.PeerTLS.SkipClientSANVerify),

			protective(listOption("cipher-suites", "cipher suites allowed with TLS 1.2 (default: Go's)", &c.CipherSuites, checkCipherSuites)),
			protective(textOption("tls-min-version", "TLS1.2 or TLS1.3", &c.TLSMinVersion, checkTLSVersion).byDefault("TLS1.2")),
			textOption("tls-max-version", "TLS1.2 or TLS1.3 (default: the newest)", &c.TLSMaxVersion, checkTLSVersion),
			clamped(integerOption("self-signed-cert-validity", "validity of generated certificates in years",
				&c.SelfSignedCertYears, 1, maxCertYears).byDefault(1)),
		},
	)
}

// maxCertYears is below what a time.Duration can hold.
const maxCertYears = 100

// portTLSOptions are the flags that each port has, with prefix before their names.
func portTLSOptions(prefix, who string, info *transport.TLSInfo, auto *bool) []option {
	return []option{
		fileOption(prefix+"cert-file", "server certificate for "+who+" connections", &info.CertFile),
		fileOption(prefix+"key-file", "private key of --"+prefix+"cert-file", &info.KeyFile),
		fileOption(prefix+"client-cert-file", "certificate for outgoing connections (default: --"+prefix+"cert-file)", &info.ClientCertFile),
		fileOption(prefix+"client-key-file", "private key of --"+prefix+"client-cert-file", &info.ClientKeyFile),
		protective(boolOption(prefix+"client-cert-auth", "require a trusted certificate from every "+who,
			&info.ClientCertAuth)),
		fileOption(prefix+"trusted-ca-file", "CA bundle that verifies "+who+" certificates", &info.TrustedCAFile),
		boolOption(prefix+"auto-tls", "generate a self-signed certificate for "+who+" connections", auto),
	}
}

func fileOption(name, usage string, field *string) option {
	return protective(pathOption(name, usage, field))
}

func allowListOption(name, usage string, field *[]string) option {
	return protective(listOption(name, usage, field, anyList))
}

func checkCipherSuites(names []string) error {
	_, err := tlsutil.GetCipherSuites(names)
	return err
}

func checkTLSVersion(version string) error {
	_, err := tlsutil.GetTLSVersion(version)
	return err
}

// IsSecure says whether a URL of a valid configuration asks for TLS.
func IsSecure(u url.URL) bool { return u.Scheme == "https" || u.Scheme == "unixs" }

// WithSuites returns what protects a port, with the cipher suites and versions that are
// allowed on all.
func (c *Config) WithSuites(info transport.TLSInfo) transport.TLSInfo {
	// They were checked when they were read.
	info.CipherSuites = nil // To crypto/tls, an empty list that is not nil allows no suite.
	if len(c.CipherSuites) > 0 {
		info.CipherSuites, _ = tlsutil.GetCipherSuites(c.CipherSuites)
	}
	info.MinVersion, _ = tlsutil.GetTLSVersion(c.TLSMinVersion)
	info.MaxVersion, _ = tlsutil.GetTLSVersion(c.TLSMaxVersion)
	return info
}

// checkTLS finds URLs that ask for TLS without a certificate, and versions that leave
// nothing. Its errors have etcd's texts.
func (c *Config) checkTLS() error {
	var problems []error
	if c.ClientTLS.Empty() && !c.ClientAutoTLS {
		for _, u := range slices.Concat(c.ListenClientURLs, c.ListenClientHTTPURLs) {
			if IsSecure(u) {
				problems = append(problems, fmt.Errorf("TLS key/cert (--cert-file, --key-file) must be provided for client url %s with HTTPS scheme", u.String()))
			}
		}
		if slices.ContainsFunc(c.ListenMetricsURLs, IsSecure) {
			problems = append(problems, errors.New("client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url"))
		}
	}
	for _, port := range []struct {
		prefix string
		info   *transport.TLSInfo
		auto   bool
	}{{"", &c.ClientTLS, c.ClientAutoTLS}, {"peer-", &c.PeerTLS, c.PeerAutoTLS}} {
		if port.auto && port.info.Empty() && (port.info.ClientCertAuth || port.info.TrustedCAFile != "") {
			// etcd drops these two in silence then.
			problems = append(problems, fmt.Errorf("--%[1]sauto-tls cannot be combined with --%[1]sclient-cert-auth or --%[1]strusted-ca-file: give a certificate (--%[1]scert-file, --%[1]skey-file)", port.prefix))
		}
	}
	if c.TLSMaxVersion != "" && c.TLSMinVersion > c.TLSMaxVersion {
		problems = append(problems, fmt.Errorf("min version (%s) is greater than max version (%s)", c.TLSMinVersion, c.TLSMaxVersion))
	}
	if c.TLSMinVersion == string(tlsutil.TLSVersion13) && len(c.CipherSuites) > 0 {
		problems = append(problems, errors.New("cipher suites cannot be configured when only TLS1.3 is enabled"))
	}
	return errors.Join(problems...)
}

// tlsWarnings name the addresses that are open although there is a certificate.
func (c *Config) tlsWarnings() (w []string) {
	if c.ClientTLS.Empty() && !c.ClientTLS.ClientCertAuth {
		return nil
	}
	for _, u := range slices.Concat(c.ListenClientURLs, c.ListenClientHTTPURLs) {
		if !IsSecure(u) {
			w = append(w, fmt.Sprintf("%s is not https: certificates are not used there, and --client-cert-auth has no effect", u.String()))
		}
	}
	return w
}
