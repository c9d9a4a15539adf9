package config

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/hawser-kv/hawser/internal/risk"
)

// proxyUsage has the help of the options that mean something else for a proxy.
var proxyUsage = map[string]string{
	"config-file":           configFileUsage,
	"join":                  "peer URLs of one or more members, such as http://10.0.0.1:2380; required",
	"name":                  "name under which the cluster knows this proxy, also while it is stopped (default: HOST:PORT, until it stops)",
	"advertise-client-urls": "URLs at which clients reach this proxy; its member list then has the proxies instead of the members",
}

// proxyOptions are the options that a standalone proxy shares with a member, beside those of proxyUsage and of the
// groups in proxyGroups.
var proxyOptions = []string{
	"listen-client-urls", "listen-client-http-urls", "socket-reuse-port", "socket-reuse-address",
	"heartbeat-interval", "election-timeout", "strict-reconfig-check", "max-learners",
}

var proxyGroups = slices.Concat(
	defaults.requestOptions(), defaults.tlsOptions(), defaults.accessOptions(), defaults.monitoringOptions(), defaults.auditOptions(), defaults.tracingOptions(),
	defaults.proxyOnlyOptions(),
)

// memberOnlyOptions are in those groups, but concern a peer port or replicas.
var memberOnlyOptions = []string{
	"peer-client-cert-auth", "peer-cert-allowed-cn", "peer-cert-allowed-hostname", "peer-skip-client-san-verification",
	"corrupt-check-time",
}

// identityOptions say which server this is. A proxy ignores their variables, which may be those of a member.
var identityOptions = []string{"config-file", "name", "advertise-client-urls"}

// proxyOnlyOptions are those that a member lacks.
func (c *Config) proxyOnlyOptions() []option {
	return []option{
		boolOption(string(risk.AllowAnonymous), "serve clients without a certificate although the members demand one", &c.AllowAnonymous),
		boolOption(string(risk.AllowLessProtection), "serve although the members have a protection that this proxy lacks, such as an audit log", &c.AllowLessProtection),
	}
}

// AppliesToProxy reports whether a standalone proxy has an option.
func AppliesToProxy(name string) bool {
	inGroup := slices.ContainsFunc(proxyGroups, func(o option) bool { return o.name == name })
	return proxyUsage[name] != "" || slices.Contains(proxyOptions, name) || inGroup && !slices.Contains(memberOnlyOptions, name)
}

// ProxySource reads the configuration of a standalone proxy from flags and ETCD_* variables, or from a file.
type ProxySource struct{ source *Source }

// NewProxySource declares a proxy's options in fs. Those of members are hidden, and Load rejects them.
func NewProxySource(fs *pflag.FlagSet) *ProxySource {
	s := NewSource(fs)
	for _, o := range defaults.proxyOnlyOptions() {
		s.declare(o.name, o.usage, &textValue{kind: o.kind})
	}
	fs.VisitAll(func(f *pflag.Flag) {
		f.Hidden = !AppliesToProxy(f.Name)
		o, isMembers := findOption(f.Name)
		switch {
		case proxyUsage[f.Name] != "":
			f.Usage = proxyUsage[f.Name]
		case IsShared(f.Name):
			f.Usage = strings.TrimSuffix(f.Usage, " (default: Go's)") + " (default: the members')"
		case isMembers && !f.Hidden && o.get() != "false":
			f.DefValue = o.get()
		}
	})
	return &ProxySource{source: s}
}

// Load is as Source.Load. A member's option is an error as a flag or in a file. As a variable it is ignored
// with a warning, so that a proxy can share the environment of a member.
func (p *ProxySource) Load(environ []string) (Config, []string, error) {
	s, l := p.source, &loader{forProxy: true}
	s.fs.Visit(func(f *pflag.Flag) {
		if f.Hidden {
			l.problems = append(l.problems, notForProxy("--"+f.Name))
		}
	})
	env := make(map[string]string)
	var ignored []string
	for _, kv := range environ {
		name, value, _ := strings.Cut(kv, "=")
		suffix, ours := strings.CutPrefix(name, envPrefix)
		switch f := s.fs.Lookup(strings.ToLower(strings.ReplaceAll(suffix, "_", "-"))); {
		case !ours:
		case f != nil && (f.Hidden || slices.Contains(identityOptions, f.Name)):
			ignored = append(ignored, name)
		default:
			env[name] = value
		}
	}
	if slices.Sort(ignored); len(ignored) > 0 {
		l.warnf("ignored by a proxy: %s", strings.Join(ignored, ", "))
	}
	if len(l.problems) > 0 {
		return l.result()
	}
	if s.configFile != "" {
		s.loadFile(l, s.configFile, env)
	} else {
		s.loadFlagsAndEnvironment(l, env)
	}
	l.completeProxy()
	return l.result()
}

// CheckProxyFile is CheckFile for a standalone proxy.
func CheckProxyFile(path string, content []byte) error {
	l := &loader{forProxy: true}
	parseFile(l, path, content)
	l.completeProxy()
	return l.problemsAndWarnings()
}

func notForProxy(setting string) error {
	return fmt.Errorf("%s does not apply to a proxy, which has no data or peer port; remove it", setting)
}

// completeProxy validates what was read, and fills in the defaults. The name and the advertised URLs have none.
func (l *loader) completeProxy() {
	c := &l.config
	name, advertised, join := c.Name, c.AdvertiseClientURLs, c.Join
	if len(join) == 0 && len(l.problems) == 0 {
		l.problems = append(l.problems, errors.New("--join is required: give the peer URLs of one or more members, such as http://10.0.0.1:2380"))
	}
	if u := firstWildcard(advertised); u != nil {
		l.problems = append(l.problems, fmt.Errorf("--advertise-client-urls: clients cannot connect to %s; name an address of this machine", u))
	}
	c.Join = nil                                                       // Validate would take it for that of a member, with a peer port.
	c.AdvertiseClientURLs = slices.Clone(defaults.AdvertiseClientURLs) // Validate wants some.
	c.EnsureDefaults()
	l.problems = append(l.problems, c.Validate())
	c.Name, c.AdvertiseClientURLs, c.Join, c.DataDir = name, advertised, join, ""
	l.warnings = append(l.warnings, c.Warnings()...)
}
