// Package proxy serves etcd's API. See DESIGN.md.
//
//   - The services are in kv.go, watch.go, leaseservice.go and lease.go, auth.go, cluster.go, maintenance.go and lock.go.
//     errors.go has the table of their errors.
//   - Each call passes an interceptor (interceptors.go, streaminterceptor.go), which audits, traces, limits and counts it.
//     A call for keys then passes its gates (keycall.go, gates.go): the quotas, admission and the router.
//   - server.go and frontdoor.go serve gRPC and HTTP on one port. That includes etcd's health checks, metrics and JSON
//     gateway, and hosts the admin services and their console (adminwiring.go, ownbackups.go, console.go).
//   - packed.go and spilled*.go send large responses.
//
// It must never own data or import an add-on. Following, tenants and their moves come as the gates and wrappers of
// AddOns, which cmd/node supplies. Package guard decides permissions, package router answers a request over many
// ranges, and package watch merges their events.
package proxy
