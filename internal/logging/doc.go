// Package logging has the destinations of the server's log and the audit log (file*.go), the limit on repeated
// lines (limit.go), and the exit after a fatal error (fatal.go).
//
// It must never truncate a file, stop writing because a rotation has failed, or wait for an exit hook without a limit.
package logging
