package config

import (
	"slices"
	"strings"

	"github.com/agnivade/levenshtein"
)

// sections are the mappings of a config file by path, with the prefix that turns their keys
// into flag names.
var sections = map[string]string{
	"":                          "",
	"client-transport-security": "",
	"peer-transport-security":   "peer-",
	"socket-options":            "socket-",
	"discovery-config":          "discovery-",
	"discovery-config.secure":   "discovery-",
	"discovery-config.auth":     "discovery-",
}

// irregularKeys are the keys whose flag is not named by the section's prefix.
var irregularKeys = map[string]string{
	"client-transport-security.allowed-cn":       "client-cert-allowed-cn",
	"client-transport-security.allowed-hostname": "client-cert-allowed-hostname",
	"client-transport-security.crl-file":         "client-crl-file",
	"peer-transport-security.allowed-cn":         "peer-cert-allowed-cn",
	"peer-transport-security.allowed-hostname":   "peer-cert-allowed-hostname",
	"discovery-config.auth.username":             "discovery-user",
}

func joinPath(path, key string) string {
	if path == "" {
		return key
	}
	return path + "." + key
}

func isSection(path string) bool {
	_, ok := sections[path]
	return ok && path != ""
}

func findOption(name string) (option, bool) {
	if i := slices.IndexFunc(options, func(o option) bool { return o.name == name }); i >= 0 {
		return options[i], true
	}
	return option{}, false
}

// isProtective reports whether ignoring an option would leave the server less protected.
func isProtective(name string) bool {
	o, _ := findOption(name)
	return o.protective
}

// flagOfKey returns the flag that a key in a section stands for. The key may repeat the
// section's prefix, as in files written for etcd 3.3.
func flagOfKey(path, key string) (name string, known bool) {
	if name, ok := irregularKeys[joinPath(path, key)]; ok {
		return name, true
	}
	name = sections[path] + strings.TrimPrefix(key, sections[path])
	_, ours := findOption(name)
	return name, ours || slices.ContainsFunc(foreignOptions, func(o foreignOption) bool { return o.name == name })
}

// currentNames are the flags that etcd 3.7 or Hawser has.
func currentNames() (names []string) {
	for _, o := range options {
		names = append(names, o.name)
	}
	for _, o := range foreignOptions {
		if !o.removed {
			names = append(names, o.name)
		}
	}
	return names
}

// nearestKey returns the known key of a section that is most like key. isTypo says that key
// was evidently meant to be that one.
func nearestKey(path, key string) (near string, isTypo bool) {
	if before, ok := strings.CutSuffix(key, "ca-file"); ok && (before == "" || before == "peer-") {
		return before + "trusted-ca-file", true // its name before etcd 3.4
	}
	var keys []string
	for _, name := range currentNames() {
		if rest, ok := strings.CutPrefix(name, sections[path]); ok {
			keys = append(keys, rest)
		}
	}
	for _, full := range slices.Concat(sortedKeys(sections)[1:], sortedKeys(irregularKeys)) {
		if rest, ok := strings.CutPrefix(full, joinPath(path, "")); ok && !strings.Contains(rest, ".") {
			keys = append(keys, rest)
		}
	}
	return nearest(key, keys)
}

// NearestFlag returns the server flag whose name is most like name.
func NearestFlag(name string) string {
	near, _ := nearest(name, append(currentNames(), "config-file", "version", "help", "help-all"))
	return near
}

var separators = strings.NewReplacer("-", "", "_", "", " ", "", "\u00a0", "")

// nearest compares names without case and separators.
func nearest(name string, candidates []string) (near string, isTypo bool) {
	const maxCompared, maxTypoEdits = 64, 2
	name = separators.Replace(strings.ToLower(name[:min(len(name), maxCompared)]))
	best := -1
	for _, c := range candidates {
		if d := levenshtein.ComputeDistance(name, separators.Replace(c)); best < 0 || d < best {
			near, best = c, d
		}
	}
	return near, best <= min(maxTypoEdits, len(name)/4)
}
