package config

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/url"
	"strconv"
	"strings"
)

// A setting is the value that a flag, a variable or a file gives an option.
type setting struct {
	// source and separator precede the text in messages: "--name" and "=".
	source, separator string
	text              string
}

// label names the setting in a message, without the value if that may be a password.
func (s setting) label(name string) string {
	if strings.Contains(name, "password") || name == "discovery-user" {
		return s.source
	}
	if !isVisible(s.text) {
		return s.source + s.separator + strconv.Quote(s.text)
	}
	return s.source + s.separator + s.text
}

// loader collects values, warnings and problems from one source.
type loader struct {
	// forProxy: the source is that of a standalone proxy.
	forProxy bool
	config   Config
	warnings []string
	problems []error
	// bootstrapProblems matter only if the data directory is not initialized.
	bootstrapProblems []error
	// carriageReturns names the settings whose values end in one.
	carriageReturns []string
}

// result returns what Source.Load does. It points out carriage returns even without a problem, because a
// name, path or token that ends in one is valid, but hardly what was meant.
func (l *loader) result() (Config, []string, error) {
	err := errors.Join(l.problems...)
	if len(l.carriageReturns) > 0 {
		hint := "a carriage return ends the value of " + strings.Join(l.carriageReturns, ", ") + "; was its file saved with Windows line endings?"
		l.warnings = append(l.warnings, hint)
		if err != nil {
			err = fmt.Errorf("%w\n%s", err, hint)
		}
	}
	for i, warning := range l.warnings {
		l.warnings[i] = escapeInvisible(warning)
	}
	if err != nil {
		err = plainError{err}
	}
	return l.config, l.warnings, err
}

func (l *loader) checkLineEnding(s setting) {
	if strings.HasSuffix(s.text, "\r") {
		l.carriageReturns = append(l.carriageReturns, s.source)
	}
}

func (l *loader) warnf(format string, args ...any) {
	l.warnings = append(l.warnings, fmt.Sprintf(format, args...))
}

// apply reads every option from a source. Old names go first, so that current ones win.
func (l *loader) apply(lookup func(name string, k kind) (setting, bool)) {
	for _, o := range foreignOptions {
		if s, ok := lookup(o.name, o.kind); ok {
			l.checkLineEnding(s)
			l.foreign(o, s.label(o.name), s.text)
		}
	}
	options := l.config.options()
	if l.forProxy {
		options = append(options, l.config.proxyOnlyOptions()...)
	}
	for _, o := range options {
		if s, ok := lookup(o.name, o.kind); ok {
			l.checkLineEnding(s)
			l.noteGiven(o.name, s)
			if err := l.set(o, s.label(o.name), s.text); err != nil {
				l.problems = append(l.problems, fmt.Errorf("%s: %w", s.label(o.name), err))
			}
		}
	}
	l.deriveBootstrapDefaults()
}

// noteGiven records a setting of a proxy, or rejects it if only a member has it.
func (l *loader) noteGiven(name string, s setting) {
	switch {
	case !l.forProxy || s.text == "":
	case AppliesToProxy(name):
		l.config.Given = append(l.config.Given, name)
	default:
		l.problems = append(l.problems, notForProxy(s.source))
	}
}

// set gives an option its text. An empty text means the default.
func (l *loader) set(o option, label, text string) error {
	if text == "" {
		if o.required || o.kind == boolean || o.kind == number || o.kind == duration {
			return errEmpty
		}
		return nil
	}
	err := o.set(text)
	if err == nil || o.substitute == nil {
		return err
	}
	other := o.substitute(text)
	if other == "" || o.set(other) != nil {
		return err
	}
	l.warnf("%s: %v; using %s", label, err, other)
	return nil
}

// foreign handles an option that etcd has or had, and Hawser does not.
func (l *loader) foreign(o foreignOption, label, text string) {
	isDefault, err := o.isDefault(text)
	switch {
	case err != nil && o.removed:
		l.warnf("%s is ignored: %v", label, err)
	case err != nil:
		l.problems = append(l.problems, fmt.Errorf("%s: %w", label, err))
	case isDefault:
	case o.successor != "":
		name, value, fixed := strings.Cut(o.successor, "=")
		if !fixed {
			value = text
		}
		if err := l.set(l.config.option(name), label, value); err != nil {
			l.warnf("%s is ignored: %v", label, err)
		} else {
			l.warnf("%s: this is an old name; use --%s", label, o.successor)
		}
	case o.bootstrap:
		l.bootstrapProblems = append(l.bootstrapProblems, fmt.Errorf("%s: %s", label, o.reason))
	default:
		l.warnf("%s: %s", label, o.reason)
	}
}

// deriveBootstrapDefaults treats two settings that spell out etcd's default as unset, where
// etcd does.
func (l *loader) deriveBootstrapDefaults() {
	c := &l.config
	if c.InitialCluster == DefaultName+"="+DefaultPeerURL && c.Name != "" && c.Name != DefaultName {
		c.InitialCluster = ""
	}
	// etcd advertises the address of the default route then, and the list must name it.
	if a := formatURLs(c.InitialAdvertisePeerURLs); (a == "" || a == DefaultPeerURL) && firstWildcard(c.ListenPeerURLs) != nil {
		if members, err := parseCluster(c.InitialCluster); err == nil {
			c.InitialAdvertisePeerURLs = members[cmp.Or(c.Name, DefaultName)]
		}
	}
}

// advertiseLocalhost completes a config file that listens on a wildcard address and advertises
// nothing. etcd accepts that in a file, but not on the command line.
func (l *loader) advertiseLocalhost() {
	c := &l.config
	if u := firstWildcard(c.ListenClientURLs); u != nil && len(c.AdvertiseClientURLs) == 0 && !l.forProxy {
		c.AdvertiseClientURLs = []url.URL{{Scheme: u.Scheme, Host: net.JoinHostPort("localhost", u.Port())}}
		l.warnf("advertise-client-urls is not set; using %s, which clients on other machines cannot reach", formatURLs(c.AdvertiseClientURLs))
	}
}
