// Package logging has the destinations of the server's log and the audit log (file*.go), the limit on repeated
// lines (limit.go), the exit after a fatal error (fatal.go), and the export of metrics at a scrape (metrics.go).
//
// It must never truncate a file, stop writing because a rotation has failed, wait for an exit hook without a limit, or
// keep the value of a metric.
package logging
