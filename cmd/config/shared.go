package config

import (
	"fmt"
	"slices"
	"strings"

	"github.com/hawser-kv/hawser/internal/risk"
)

// sharedOption is an option that a standalone proxy takes from the members, unless it is given.
type sharedOption struct {
	name string
	// partner is an option that must fit this one. If that is given, this one is not taken either.
	partner string
	// covers reports whether a proxy's value protects as well as a member's. It is nil for a timeout or a limit.
	covers func(own, members string) bool
}

var sharedOptions = []sharedOption{
	{name: "heartbeat-interval", partner: "election-timeout"},
	{name: "election-timeout", partner: "heartbeat-interval"},
	{name: "auth-token"}, {name: "auth-token-ttl"}, {name: "bcrypt-cost"},
	{name: "max-txn-ops"}, {name: "max-request-bytes"}, {name: "max-concurrent-streams"}, {name: "grpc-keepalive-min-time"}, {name: "max-learners"},

	{name: "client-cert-allowed-cn", partner: "client-cert-allowed-hostname", covers: allowsNoMore},
	{name: "client-cert-allowed-hostname", partner: "client-cert-allowed-cn", covers: allowsNoMore},
	{name: "cipher-suites", covers: allowsNoMore},
	{name: "tls-min-version", covers: func(own, members string) bool { return own >= members }},
	{name: "cors", covers: func(own, members string) bool { return hasWildcard(members) || allowsNoMore(own, members) }},
	// A proxy has other host names than the members.
	{name: "host-whitelist", covers: func(own, members string) bool { return hasWildcard(members) || !hasWildcard(own) }},
	{name: "enable-grpc-gateway", covers: saferIf("false")},
	{name: "enable-ui", covers: saferIf("false")},
	{name: "audit-log-reads", covers: saferIf("true")},
	{name: "strict-reconfig-check", covers: saferIf("true")},
}

// IsShared reports whether a standalone proxy takes an option from the members.
func IsShared(name string) bool {
	return slices.ContainsFunc(sharedOptions, func(shared sharedOption) bool { return shared.name == name })
}

// allowsNoMore compares two lists of what is allowed. An empty one allows everything.
func allowsNoMore(own, members string) bool {
	allowed := strings.Split(members, ",")
	isAdded := func(item string) bool { return !slices.Contains(allowed, item) }
	return members == "" || !slices.ContainsFunc(strings.Split(own, ","), isAdded)
}

func hasWildcard(list string) bool { return slices.Contains(strings.Split(list, ","), "*") }

// saferIf returns the comparison of a switch that protects at one of its values.
func saferIf(value string) func(own, members string) bool {
	return func(own, members string) bool { return own == value || members != value }
}

// SharedSettings returns those that a member tells its proxies, by the names of their flags.
func (c *Config) SharedSettings() map[string]string {
	settings := make(map[string]string, len(sharedOptions))
	for _, shared := range sharedOptions {
		settings[shared.name] = strings.ToValidUTF8(c.option(shared.name).get(), "\uFFFD")
	}
	return settings
}

// TakeFromMembers completes the configuration of a standalone proxy with the SharedSettings of some members. If
// these differ, the first wins, except that a protection takes the strictest value.
func (c *Config) TakeFromMembers(members []map[string]string) error {
	c.EnsureDefaults()
	given := slices.Clone(c.Given)
	for _, shared := range sharedOptions {
		if c.option(shared.name).get() != defaults.option(shared.name).get() {
			given = append(given, shared.name)
		}
	}
	for _, shared := range sharedOptions {
		if slices.Contains(given, shared.name) || slices.Contains(given, shared.partner) {
			continue
		}
		own, taken := c.option(shared.name), false
		for _, settings := range members {
			value := settings[shared.name]
			if value == "" || taken && (shared.covers == nil || shared.covers(own.get(), value)) {
				continue
			}
			if err := own.set(value); err != nil {
				return fmt.Errorf("the members' --%s=%s: %w", shared.name, value, err)
			}
			taken = true
		}
	}
	return nil
}

// WeakerSettings returns a risk for each protection among the SharedSettings of a member that a standalone proxy lacks.
func (c *Config) WeakerSettings(member map[string]string) (risks []risk.Risk) {
	for _, shared := range sharedOptions {
		own, value := c.option(shared.name).get(), member[shared.name]
		if shared.covers != nil && value != "" && !shared.covers(own, value) {
			risks = append(risks, risk.New(risk.AllowLessProtection, c.AllowLessProtection,
				"a member has --%s=%s, and this proxy has %q, which protects less; a proxy that starts without that flag takes the members' value", shared.name, value, own))
		}
	}
	return risks
}
