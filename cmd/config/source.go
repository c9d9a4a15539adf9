package config

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/hawser-kv/hawser/internal/textfile"
)

// envPrefix begins the environment variables that stand for flags.
const envPrefix = "ETCD_"

// otherVariable begins with envPrefix and is not an option of a server: etcd
// itself gives it another meaning.
const otherVariable = "ETCD_UNSUPPORTED_ARCH"

// Source reads a configuration from where operators put it. NewSource declares
// the flags; after the flag set has been parsed, Load does the rest.
type Source struct {
	// HasData reports whether a data directory is initialized, so that the --initial-* flags
	// no longer matter. By default none is.
	HasData func(dir string) bool
	// Base has the settings that flags, variables or a file override.
	Base Config
	// Partial makes Load return only what is set, as the Base of a later Load: it fills in no
	// defaults and checks each setting only by itself.
	Partial bool

	fs         *pflag.FlagSet
	configFile string
}

// NewSource declares the server's options in fs. Those without effect are hidden.
func NewSource(fs *pflag.FlagSet) *Source {
	s := &Source{HasData: func(string) bool { return false }, fs: fs}
	fs.StringVar(&s.configFile, "config-file", "", configFileUsage)
	for _, o := range options {
		s.declare(o.name, o.usage, &textValue{kind: o.kind, repeatable: o.repeatable})
	}
	for _, o := range foreignOptions {
		s.declare(o.name, o.reason, &textValue{kind: o.kind}).Hidden = true
	}
	return s
}

func (s *Source) declare(name, usage string, v *textValue) *pflag.Flag {
	f := s.fs.VarPF(v, name, "", usage)
	if v.kind == boolean {
		f.NoOptDefVal = "true"
	}
	return f
}

// textValue keeps the text of a flag; it is checked in Load, with all others,
// so that all problems are reported and not only the first.
type textValue struct {
	text       string
	kind       kind
	repeatable bool
}

func (v *textValue) Set(s string) error {
	if v.repeatable && v.text != "" {
		s = v.text + "," + s
	}
	v.text = s
	return nil
}

func (v *textValue) String() string { return v.text }
func (v *textValue) Type() string   { return v.kind.String() }

// Load returns the configuration with defaults filled in, and warnings to log.
// environ is the process environment, as of os.Environ. The error lists every
// problem on a line of its own.
//
// With a config file, given by flag or ETCD_CONFIG_FILE, nothing else counts,
// as in etcd, but to drop a protection in this way is an error.
// Without, a variable counts where its flag is not given; both
// given is an error, because one of the two is not what the operator believes
// (the flags of etcd's help).
func (s *Source) Load(environ []string) (Config, []string, error) {
	env := make(map[string]string)
	for _, kv := range environ {
		if name, value, ok := strings.Cut(kv, "="); ok && strings.HasPrefix(name, envPrefix) {
			env[name] = value
		}
	}
	path := cmp.Or(s.configFile, env[variableOf("config-file")])
	delete(env, variableOf("config-file"))
	l := &loader{config: s.Base}
	if path != "" {
		s.loadFile(l, path, env)
	} else {
		s.loadFlagsAndEnvironment(l, env)
	}
	if s.Partial {
		l.problems = append(l.problems, l.bootstrapProblems...)
		return l.result()
	}
	defaultDir := l.config.DataDir == ""
	l.config.EnsureDefaults()
	if defaultDir {
		l.checkEtcdsDefaultDir(s.HasData)
	}
	// Fields that failed to parse hold their default here, so what Validate
	// adds is about other things.
	l.problems = append(l.problems, l.config.Validate())
	if err := errors.Join(append(l.bootstrapProblems, l.config.validateBootstrap())...); err != nil && s.HasData(l.config.DataDir) {
		l.warnings = append(l.warnings, "ignored because the data directory is already initialized: "+err.Error())
		l.config.Join = nil // It would otherwise move the data aside after a removal.
	} else {
		l.problems = append(l.problems, err)
	}
	l.warnings = append(l.warnings, l.config.Warnings()...)
	return l.result()
}

func variableOf(flag string) string {
	return envPrefix + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

func (s *Source) loadFlagsAndEnvironment(l *loader, env map[string]string) {
	// An empty variable counts as unset, as in etcd, except in a conflict.
	l.apply(func(name string, _ kind) (setting, bool) {
		variable := variableOf(name)
		value, inEnv := env[variable]
		delete(env, variable)
		if !s.fs.Changed(name) {
			return setting{variable, "=", value}, value != ""
		}
		if inEnv && slices.Contains(currentNames(), name) {
			l.problems = append(l.problems, fmt.Errorf("%s and --%s are both set; remove one of them", variable, name))
		}
		return setting{"--" + name, "=", s.fs.Lookup(name).Value.String()}, true
	})
	joinsByVariable := len(l.config.Join) > 0 && !s.fs.Changed("join") && len(s.Base.Join) == 0
	if c := &l.config; joinsByVariable && c.InitialCluster != "" {
		c.Join = nil // It is meant for a proxy that shares the environment.
		l.warnf("%s is ignored because --initial-cluster is set", variableOf("join"))
	} else if joinsByVariable && c.AcceptProxies && !c.AcceptJoins && (c.InitialClusterToken == "" || c.InitialClusterToken == DefaultClusterToken) {
		c.Join = nil // The same for a single member.
		l.warnf("%s is ignored because --accept-proxies is set and --initial-cluster-token is not", variableOf("join"))
	}
	delete(env, otherVariable)
	for _, name := range sortedKeys(env) {
		// Without the value: an unknown variable may hold anything.
		l.warnf("unrecognized environment variable %s; the nearest known one is %s", name, variableOf(NearestFlag(strings.TrimPrefix(name, envPrefix))))
	}
}

func (s *Source) loadFile(l *loader, path string, env map[string]string) {
	var unused []string
	s.fs.Visit(func(f *pflag.Flag) {
		if _, ours := f.Value.(*textValue); ours {
			unused = append(unused, "--"+f.Name)
		}
	})
	unused = append(unused, sortedKeys(env)...)
	if len(unused) > 0 {
		l.warnings = append(l.warnings, "ignored because of the config file: "+strings.Join(unused, ", "))
	}
	content, err := textfile.Read(path, maxFileBytes)
	if err != nil {
		l.problems = append(l.problems, fmt.Errorf("config file: %w", err))
		return
	}
	parseFile(l, path, content)
	ignored := &loader{forProxy: l.forProxy}
	s.loadFlagsAndEnvironment(ignored, env)
	for _, name := range droppedProtections(ignored.config, l.config) {
		source := "--" + name
		if !s.fs.Changed(name) {
			source = variableOf(name)
		}
		l.problems = append(l.problems, fmt.Errorf("%s would be ignored because of the config file, and the server less protected than it asks; move the setting into %s, or remove it", source, path))
	}
}

// droppedProtections names the options in which asked has a protection that kept lacks.
func droppedProtections(asked, kept Config) (names []string) {
	kept.EnsureDefaults()
	for _, o := range asked.options() {
		want, has := o.get(), kept.option(o.name).get()
		hasOtherCertificate := has != "" && (strings.HasSuffix(o.name, "cert-file") || strings.HasSuffix(o.name, "key-file"))
		losesTLS := strings.HasPrefix(o.name, "listen-") && strings.Contains(want, "s://") && has != "" && !strings.Contains(has, "s://")
		if losesTLS || o.protective && asksForSomething(want) && want != has && want != o.fallback && !hasOtherCertificate {
			names = append(names, o.name)
		}
	}
	return names
}

func sortedKeys[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }
