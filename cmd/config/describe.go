package config

import (
	"fmt"
	"strings"
)

// secretOptions are the options whose values Describe withholds. Other options name the files of
// keys but never hold one, and URLs with a password are rejected.
var secretOptions = map[string]bool{
	"auth-token": true, "initial-cluster-token": true, "initial-root-password": true,
	"discovery-token": true, "discovery-user": true, "discovery-password": true,
}

// Describe returns the effective value of every option, one a line, without secrets.
func (c *Config) Describe() string {
	var text strings.Builder
	for _, o := range c.options() {
		if secretOptions[o.name] {
			fmt.Fprintf(&text, "--%s (redacted)\n", o.name)
		} else {
			fmt.Fprintf(&text, "--%s=%q\n", o.name, o.get())
		}
	}
	return text.String()
}
