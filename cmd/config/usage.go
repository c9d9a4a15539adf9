package config

import "slices"

const configFileUsage = "YAML or JSON file with all options; flags and ETCD_* variables are then ignored"

// derivedDefaults depend on other options or on the machine. Their usage text describes them.
var derivedDefaults = []string{"data-dir", "advertise-client-urls", "initial-cluster", "shards"}

// everydayFlags are the options that the short help shows.
var everydayFlags = []string{
	"name", "data-dir", "listen-client-urls", "advertise-client-urls", "listen-peer-urls", "initial-advertise-peer-urls", "initial-cluster",
	"initial-cluster-state", "auto-compaction-retention", "memory-limit-bytes", "log-level", "listen-metrics-urls",
}

// Usage describes the server's flags by topic: all of them, or those of everyday use.
func Usage(all bool) string {
	text := "\nConfiguration file:\n  --config-file path\n        " + configFileUsage + "\n"
	for _, g := range defaults.groups() {
		title := "\n" + g.title + ":\n"
		for _, o := range g.options {
			heading := o.name
			if o.kind != boolean {
				heading += " " + o.kind.String()
			}
			if d := o.get(); d != "" && d != "false" && !slices.Contains(derivedDefaults, o.name) {
				heading += " (default " + d + ")"
			}
			if all || slices.Contains(everydayFlags, o.name) {
				text, title = text+title+"  --"+heading+"\n        "+o.usage+"\n", ""
			}
		}
	}
	return text
}
