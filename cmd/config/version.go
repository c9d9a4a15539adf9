package config

import (
	"regexp"
	"runtime"
	"runtime/debug"
)

const unknownCommit = "unknown"

// Version is the release's number, which the Makefile reads from here, and Commit the short commit id.
// The linker may set both. Otherwise ThisBuild takes the commit from Go's build info.
var (
	Version = "0.10.0-dev"
	Commit  = unknownCommit
)

// Build says which build of Hawser this is. Clients see an etcd version instead, by which they choose features.
type Build struct {
	Version  string `json:"version"`
	Commit   string `json:"commit"`
	Go       string `json:"go"`
	Platform string `json:"platform"`
}

// ThisBuild describes the running program.
func ThisBuild() Build {
	info := Build{
		Version:  Version,
		Commit:   Commit,
		Go:       runtime.Version(),
		Platform: runtime.GOOS + "/" + runtime.GOARCH,
	}
	if build, ok := debug.ReadBuildInfo(); ok {
		info.fill(build)
	}
	return info
}

// pseudoVersion matches the timestamp and commit that end the version of an untagged module.
var pseudoVersion = regexp.MustCompile(`\d{14}-([0-9a-f]{12})`)

// fill replaces an unknown commit with what the go command recorded.
func (i *Build) fill(build *debug.BuildInfo) {
	commit, version, settings := unknownCommit, build.Main.Version, build.Settings
	for _, dep := range build.Deps {
		if dep.Path == "github.com/hawser-kv/hawser" { // The main module is the program that embeds Hawser.
			version, settings = dep.Version, nil
		}
	}
	if m := pseudoVersion.FindStringSubmatch(version); m != nil {
		commit = m[1]
	}
	for _, s := range settings {
		if s.Key == "vcs.revision" {
			commit = s.Value[:min(len(s.Value), 12)]
		}
	}
	if i.Commit == unknownCommit {
		i.Commit = commit
	}
}
