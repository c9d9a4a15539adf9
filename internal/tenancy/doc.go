// Package tenancy has the rules about tenants that several components share (revisions.md R15 to R20):
//
//   - floors*.go maps the floors of tenants, which are their compacted revisions, to keys. retained.go has them by
//     id, as a backup or a standby records them. Neither knows a store or removes anything.
//   - hold_*.go keeps history for those who copy it. A hold never changes what a client may read, or outlasts its bound.
//   - leaseowner*.go tells which tenant has a lease, and keeps nothing about one that has ended.
//   - bulkload_*.go writes many keys into a running cluster, for an import, a move or an undo. It never repeats
//     unasked what may have been applied, or holds more than a page of keys.
//   - cutover.go joins a tenant's history to that of its import's source. It never lets a watcher continue that may
//     have missed a change.
//   - movestate.go has the follow states of tenants that move in, and departure.go reads the fence of one that moves out.
package tenancy
