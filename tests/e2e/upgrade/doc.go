// Package upgrade tests this release against earlier ones: it opens data directories that they
// wrote, and replaces their binary in a running cluster.
package upgrade
