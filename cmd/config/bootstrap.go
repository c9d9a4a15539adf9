package config

import (
	"errors"
	"net/url"
	"slices"
	"time"
)

// Discovery holds etcd's --discovery-* options, which replace --initial-cluster.
type Discovery struct {
	// SRV is the domain whose SRV records list the members. SRVName is a suffix of the service names.
	SRV, SRVName string
	// Endpoints are those of the etcd or Hawser cluster at which the members register under Token.
	Endpoints []string
	Token     string

	DialTimeout, RequestTimeout, KeepAliveTime, KeepAliveTimeout time.Duration
	// SecureTransport uses TLS even without a certificate or a CA.
	SecureTransport, SkipTLSVerify bool
	Cert, Key, CACert              string
	// User is NAME or NAME:PASSWORD.
	User, Password string
}

// Enabled reports whether the initial members are discovered.
func (d *Discovery) Enabled() bool { return d.SRV != "" || len(d.Endpoints) > 0 }

func (c *Config) joinOptions() []option {
	return []option{
		urlsOption("join", "peer URLs to ask at a start without data: join their cluster, or bootstrap one if none of them has one",
			&c.Join, canAdvertise),
		boolOption("accept-joins", "let nodes with --join and the same --initial-cluster-token add or replace themselves", &c.AcceptJoins),
		textOption("discovery-srv", "domain whose DNS SRV records list the initial members", &c.Discovery.SRV, anyValue),
		textOption("discovery-srv-name", "suffix of the SRV service names", &c.Discovery.SRVName, anyValue),
		listOption("discovery-endpoints", "client endpoints of an etcd or Hawser cluster at which the initial members register",
			&c.Discovery.Endpoints, anyList),
		textOption("discovery-token", "name of the new cluster at the discovery service", &c.Discovery.Token, anyValue),
		discoveryTimeout("dial-timeout", "timeout for connecting to the discovery service", &c.Discovery.DialTimeout, 2*time.Second),
		discoveryTimeout("request-timeout", "timeout of a request to the discovery service", &c.Discovery.RequestTimeout, 5*time.Second),
		discoveryTimeout("keepalive-time", "idle time before the discovery service is pinged", &c.Discovery.KeepAliveTime, 2*time.Second),
		discoveryTimeout("keepalive-timeout", "time to wait for the reply to that ping", &c.Discovery.KeepAliveTimeout, 6*time.Second),
		invertedOption("discovery-insecure-transport", "allow a connection to the discovery service without TLS", &c.Discovery.SecureTransport),
		boolOption("discovery-insecure-skip-tls-verify", "do not verify the certificate of the discovery service", &c.Discovery.SkipTLSVerify),
		textOption("discovery-cert", "client certificate file for the discovery service", &c.Discovery.Cert, anyValue),
		textOption("discovery-key", "key file of that certificate", &c.Discovery.Key, anyValue),
		textOption("discovery-cacert", "CA file that verifies the discovery service", &c.Discovery.CACert, anyValue),
		textOption("discovery-user", "NAME[:PASSWORD] for the discovery service", &c.Discovery.User, anyValue),
		textOption("discovery-password", "password of --discovery-user", &c.Discovery.Password, anyValue),
	}
}

func discoveryTimeout(name, usage string, field *time.Duration, byDefault time.Duration) option {
	return clamped(durationOption("discovery-"+name, usage, field, time.Millisecond, maxInterval).byDefault(byDefault))
}

var errDefaultToken = errors.New("--join and --accept-joins need an --initial-cluster-token of your own: " +
	"with the default, a stale address could lead a node into another cluster (to start a proxy, run \"hawser proxy\")")

// namesInitialCluster reports whether --initial-cluster is more than a default.
func (c *Config) namesInitialCluster() bool {
	return !slices.Contains([]string{"", formatCluster(c.Name, c.InitialAdvertisePeerURLs), DefaultName + "=" + DefaultPeerURL}, c.InitialCluster)
}

// checkBootstrapMethod checks the options that say how a node without data finds its cluster.
func (c *Config) checkBootstrapMethod() error {
	d := &c.Discovery
	methods := slices.DeleteFunc([]bool{c.namesInitialCluster(), len(c.Join) > 0, d.SRV != "", len(d.Endpoints) > 0}, func(set bool) bool { return !set })
	switch {
	case len(methods) > 1:
		return errors.New("multiple discovery or bootstrap flags are set; choose one of --initial-cluster, --join, --discovery-srv and --discovery-endpoints")
	case (d.Token != "") != (len(d.Endpoints) > 0):
		return errors.New("both --discovery-token and --discovery-endpoints must be set")
	case d.SRVName != "" && d.SRV == "":
		return errors.New("--discovery-srv-name needs --discovery-srv")
	case len(c.Join) == 0:
		return nil
	case len(c.Backups.Founders.Labels)+len(c.Backups.Founders.Disks) > 0:
		return errors.New("nodes with --join tell each other their labels and disks; remove --restore-member-label and --restore-member-disk")
	case c.InitialClusterToken == DefaultClusterToken && !c.AcceptJoins: // Validate reports that case.
		return errDefaultToken
	case !slices.ContainsFunc(c.Join, func(u url.URL) bool { return !slices.Contains(c.InitialAdvertisePeerURLs, u) }):
		return errors.New("--join names only this node, which could not tell a lost disk from its first start; " +
			"list all initial members, or start a single node without --join")
	}
	return c.checkPeerListeners(slices.Concat(c.ListenPeerURLs, c.Join))
}

func (c *Config) bootstrapWarnings() (w []string) {
	if d := c.Discovery; len(d.Endpoints) == 0 && d.Cert+d.Key+d.CACert+d.User+d.Password != "" {
		w = append(w, "the credentials of the discovery service have no effect without --discovery-endpoints")
	}
	plain := slices.ContainsFunc(c.ListenPeerURLs, func(u url.URL) bool { return !IsSecure(u) })
	if c.AcceptJoins && (plain || !c.PeerTLS.ClientCertAuth && c.PeerTLS.TrustedCAFile == "") {
		w = append(w, "--accept-joins is set and the peer port asks for no certificate: whoever reaches it has all data, even with authentication enabled")
	}
	return w
}

// DiscoveryEntry returns this node's id and its part of --initial-cluster, for a discovery service.
func (c *Config) DiscoveryEntry() (id uint64, entry string) {
	urls := c.InitialAdvertisePeerURLs
	return memberID(urls, c.Discovery.Token), formatMembers(map[string][]url.URL{c.Name: urls})
}
