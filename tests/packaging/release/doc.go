// Package release tests `make release-check` with stand-in suites, and the manual's list of releases.
package release
