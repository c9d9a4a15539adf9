// Package proxy is the edge of a node: etcd's gRPC services, one file each, the gates that their calls pass (gates.go),
// the table of their errors (errors.go), and the HTTP endpoints on the same port. It also exports traces (tracing*.go),
// and ends the watch streams that a node cannot advance (stall.go). See DESIGN.md.
//
// It must never own data. Package router answers a request over many ranges, and package watch merges their events.
package proxy
