// Package tasks has a node's background work for the cluster:
//
//   - autocompact.go compacts the keyspace so that a number of revisions remain (etcd/C5).
//   - retention_*.go has a server's copy of the tenants' floors, and compacts by age (R15). That includes the
//     periodic auto-compaction. It must never pass a tenant's last change, or write while the cluster is idle.
//   - expiry.go revokes the leases that the sequencer reports as expired. It never decides when one expires.
//   - leaders*.go transfers leaders: for the planner's moves, from a node that is unfit to lead, and before a
//     stop. It also detects a stalled disk. It never moves a replica, and a transfer that fails is only tried again.
//   - catchup*.go decides whether a node has caught up with its cluster. It counts ticks, and reads no clock.
package tasks
