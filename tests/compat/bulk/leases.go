package bulk

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/tests/compat"
)

// leaseSeconds outlasts any run, because the two servers would expire a lease at different revisions.
const leaseSeconds = 1_000_000

// maxElectionSeconds is the longest election timeout of a member.
const maxElectionSeconds = 5

// fillLease attaches thousands of keys to a lease. Some may have had another.
func (r *run) fillLease() {
	if len(r.leases) == 0 || r.chance(60) {
		r.lastLease++
		r.write(compat.LeaseGrant, &pb.LeaseGrantRequest{ID: r.lastLease, TTL: leaseSeconds})
		r.leases = append(r.leases, r.lastLease)
	}
	f := r.drawFill(oneOf(r.rng, runKeys, spanDeletionKeys) + r.rng.IntN(1+r.mix.Keys/20))
	f.lease = oneOf(r.rng, r.leases...)
	r.fill(f)
	r.listLease(f.lease)
}

func (r *run) revokeLease() {
	if len(r.leases) == 0 {
		r.fillLease()
	}
	id := oneOf(r.rng, r.leases...)
	// With this key, the revocation is certain to take a revision.
	r.write(compat.Put, &pb.PutRequest{Key: r.drawPlace().key(), Lease: id})
	r.listLease(id)
	r.note("revoke lease %d", id)
	r.write(compat.LeaseRevoke, &pb.LeaseRevokeRequest{ID: id})
	r.leases = without(r.leases, id)
}

func (r *run) listLease(id int64) {
	r.read(compat.LeaseTimeToLive, &pb.LeaseTimeToLiveRequest{ID: id, Keys: true})
}
