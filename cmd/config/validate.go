package config

import (
	"errors"
	"fmt"
	"net/url"
	"strings"
)

// Validate reports every problem of a configuration whose defaults are filled
// in, joined into one error with one line each.
func (c *Config) Validate() error {
	var problems []error
	report := func(format string, args ...any) { problems = append(problems, fmt.Errorf(format, args...)) }

	// Every field must be what its own option would accept.
	scratch := (&Config{AutoCompactionMode: c.AutoCompactionMode}).options()
	for i, o := range c.options() {
		text := o.get()
		if text == "" && o.fallback == "" { // It is not set, and has no default.
			continue
		}
		if err := scratch[i].set(text); err != nil {
			report("--%s=%s: %w", o.name, text, err)
		}
	}

	if len(c.ListenClientURLs) == 0 {
		report("--listen-client-urls: must not be empty")
	}
	if u := firstWildcard(c.ListenClientURLs); u != nil && len(c.AdvertiseClientURLs) == 0 {
		report("--advertise-client-urls must be set when --listen-client-urls has a wildcard address (%s): clients cannot connect to it", u)
	}
	if c.ElectionTimeout < 5*c.HeartbeatInterval {
		report("--election-timeout[%vms] should be at least as 5 times as --heartbeat-interval[%vms]",
			c.ElectionTimeout.Milliseconds(), c.HeartbeatInterval.Milliseconds())
	}
	if c.EngineCacheBytes != 0 && c.EngineCacheBytes < 2*c.EngineMemTableBytes {
		report("--engine-cache-bytes=%d must be at least twice --engine-memtable-bytes=%d: memtables are counted in it",
			c.EngineCacheBytes, c.EngineMemTableBytes)
	}
	if _, err := c.rotatingFile(""); err != nil && c.EnableLogRotation {
		report("--log-rotation-config-json=%s: %w", c.LogRotationJSON, err)
	}
	if c.AcceptJoins && c.InitialClusterToken == DefaultClusterToken {
		problems = append(problems, errDefaultToken)
	}
	return errors.Join(append(problems, c.checkLabels(), c.checkAudit(), c.checkTLS(), c.checkListenTwice())...)
}

// validateBootstrap checks the settings that only a node without data needs.
func (c *Config) validateBootstrap() error {
	if err := c.checkBootstrapMethod(); err != nil || len(c.Join) > 0 || c.Discovery.Enabled() {
		return err
	}
	if _, err := c.CheckedCluster(); err != nil {
		return fmt.Errorf("--initial-cluster=%s: %w", c.InitialCluster, err)
	}
	return nil
}

// formatCluster writes the initial cluster of one member.
func formatCluster(name string, peers []url.URL) string {
	return name + "=" + strings.Join(URLStrings(peers), ","+name+"=")
}

// peerListeners are ListenPeerURLs, if they are listened on.
func (c *Config) peerListeners() []url.URL {
	if !c.Several() && len(c.Join) == 0 && !c.AcceptJoins {
		return nil
	}
	return c.ListenPeerURLs
}

// checkListenTwice finds an address that two listeners want. Port 0 is never
// the same port twice.
func (c *Config) checkListenTwice() error {
	var problems []error
	user := make(map[string]string)
	for _, l := range []struct {
		flag string
		urls []url.URL
	}{
		{"listen-client-urls", c.ListenClientURLs},
		{"listen-client-http-urls", c.ListenClientHTTPURLs},
		{"listen-metrics-urls", c.ListenMetricsURLs},
		{"listen-peer-urls", c.peerListeners()},
	} {
		for _, u := range l.urls {
			network, address := ListenAddress(u)
			if network == "tcp" && u.Port() == "0" {
				continue
			}
			if other, taken := user[address]; taken {
				problems = append(problems, fmt.Errorf("--%s and --%s both listen on %s; change one of them", other, l.flag, address))
			}
			user[address] = l.flag
		}
	}
	return errors.Join(problems...)
}
