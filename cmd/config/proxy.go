package config

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/pflag"
)

const joinUsage = "peer URLs of one or more members, such as http://10.0.0.1:2380; required"

// allowAnonymous is the one flag that only a proxy has.
const allowAnonymous = "allow-anonymous"

// proxyOptions are the options that a standalone proxy shares with a member, beside those of the
// groups in proxyGroups.
var proxyOptions = []string{
	"listen-client-urls", "listen-client-http-urls", "socket-reuse-port", "socket-reuse-address",
	"heartbeat-interval", "election-timeout", "strict-reconfig-check", "max-learners",
}

var proxyGroups = slices.Concat(
	defaults.requestOptions(), defaults.tlsOptions(), defaults.accessOptions(), defaults.monitoringOptions(), defaults.auditOptions(), defaults.tracingOptions(),
)

// memberOnlyOptions are in those groups, but concern a peer port or replicas.
var memberOnlyOptions = []string{
	"peer-client-cert-auth", "peer-cert-allowed-cn", "peer-cert-allowed-hostname", "peer-skip-client-san-verification",
	"corrupt-check-time",
}

func appliesToProxy(name string) bool {
	inGroup := slices.ContainsFunc(proxyGroups, func(o option) bool { return o.name == name })
	return slices.Contains(proxyOptions, name) || inGroup && !slices.Contains(memberOnlyOptions, name)
}

// ProxySource reads the configuration of a standalone proxy from flags and ETCD_* variables.
type ProxySource struct{ source *Source }

// NewProxySource declares a proxy's options in fs. Those of members are hidden, and Load rejects them.
func NewProxySource(fs *pflag.FlagSet) *ProxySource {
	s := NewSource(fs)
	fs.VisitAll(func(f *pflag.Flag) {
		o, known := findOption(f.Name)
		if f.Hidden = !known || !appliesToProxy(f.Name); !f.Hidden && o.get() != "false" {
			f.DefValue = o.get()
		}
	})
	join := fs.Lookup("join")
	join.Hidden, join.Usage = false, joinUsage
	fs.Bool(allowAnonymous, false, "serve clients without a certificate although the members demand one")
	return &ProxySource{source: s}
}

// Load is as Source.Load. A member's option is an error as a flag. As a variable it is ignored
// with a warning, so that a proxy can share the environment of a member.
func (p *ProxySource) Load(environ []string) (Config, []string, error) {
	s, l := p.source, &loader{}
	s.fs.Visit(func(f *pflag.Flag) {
		if f.Hidden {
			l.problems = append(l.problems, fmt.Errorf("--%s does not apply to a proxy, which has no data, peer port or config file; remove it", f.Name))
		}
	})
	env := make(map[string]string)
	var ignored []string
	for _, kv := range environ {
		name, value, _ := strings.Cut(kv, "=")
		suffix, ours := strings.CutPrefix(name, envPrefix)
		switch f := s.fs.Lookup(strings.ToLower(strings.ReplaceAll(suffix, "_", "-"))); {
		case !ours:
		case f != nil && f.Hidden:
			ignored = append(ignored, name)
		default:
			env[name] = value
		}
	}
	if slices.Sort(ignored); len(ignored) > 0 {
		l.warnf("ignored by a proxy: %s", strings.Join(ignored, ", "))
	}
	if err := p.loadAllowAnonymous(&l.config, env); err != nil {
		l.problems = append(l.problems, err)
	}
	if len(l.problems) > 0 {
		return l.result()
	}
	s.loadFlagsAndEnvironment(l, env)
	c, join := &l.config, l.config.Join
	if len(join) == 0 && len(l.problems) == 0 {
		l.problems = append(l.problems, errors.New("--join is required: give the peer URLs of one or more members, such as http://10.0.0.1:2380"))
	}
	c.Join = nil                                                       // Validate would take it for that of a member, with a peer port.
	c.AdvertiseClientURLs = slices.Clone(defaults.AdvertiseClientURLs) // never published, but Validate wants some
	c.EnsureDefaults()
	l.problems = append(l.problems, c.Validate())
	c.Name, c.DataDir, c.Join = "proxy", "", join
	l.warnings = append(l.warnings, c.Warnings()...)
	return l.result()
}

// loadAllowAnonymous takes --allow-anonymous, or else its variable out of env.
func (p *ProxySource) loadAllowAnonymous(c *Config, env map[string]string) (err error) {
	variable := variableOf(allowAnonymous)
	text := env[variable]
	delete(env, variable)
	if flag := p.source.fs.Lookup(allowAnonymous); flag.Changed || text == "" {
		text = flag.Value.String()
	}
	if c.AllowAnonymous, err = strconv.ParseBool(text); err != nil {
		return fmt.Errorf("%s=%q: must be true or false", variable, text)
	}
	return nil
}
