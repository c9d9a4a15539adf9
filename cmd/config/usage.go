package config

import (
	"fmt"
	"slices"
	"strings"
)

const configFileUsage = "YAML or JSON file with all options; flags and ETCD_* variables are then ignored"

// derivedDefaults depend on other options or on the machine. Their usage text describes them.
var derivedDefaults = []string{"data-dir", "advertise-client-urls", "initial-cluster", "shards"}

// Usage describes the server's flags by topic, for --help.
func Usage() string {
	var b strings.Builder
	describe := func(heading, usage string) { fmt.Fprintf(&b, "  --%s\n        %s\n", heading, usage) }
	b.WriteString("\nConfiguration file:\n")
	describe("config-file path", configFileUsage)
	for _, g := range defaults.groups() {
		fmt.Fprintf(&b, "\n%s:\n", g.title)
		for _, o := range g.options {
			heading := o.name
			if o.kind != boolean {
				heading += " " + o.kind.String()
			}
			if d := o.get(); d != "" && d != "false" && !slices.Contains(derivedDefaults, o.name) {
				heading += " (default " + d + ")"
			}
			describe(heading, o.usage)
		}
	}
	return b.String()
}
