package simulation

import (
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/tests/support/history"
)

// use is something that a client does through a server.
type use string

const (
	usePut         use = "a put"
	useGet         use = "a get"
	useList        use = "a list"
	useDelete      use = "a delete"
	useTxn         use = "a transaction"
	useWatch       use = "a watch"
	useLease       use = "a put with a lease"
	useLargeValue  use = "a large value"
	useUser        use = "a user's request"
	useFill        use = "a fill"
	useQuota       use = "a put under a prefix quota"
	useTenant      use = "a tenant's read"
	useImport      use = "a request for imported keys"
	useFollower    use = "a read while following"
	useLostMembers use = "a request during an outage"
)

var uses = []use{
	usePut, useGet, useList, useDelete, useTxn, useWatch, useLease, useLargeValue,
	useUser, useFill, useQuota, useTenant, useImport, useFollower, useLostMembers,
}

// role is what a server is to the key of a request.
type role string

const (
	onSequencer    role = "on the sequencer's node"
	onLeader       role = "on the range's leader"
	onFollower     role = "on a follower of the range"
	withoutReplica role = "on a node without a replica"
	outsideMeta    role = "on a node outside the meta group"
	throughProxy   role = "through a proxy"
)

var serverRoles = []role{onSequencer, onLeader, onFollower, withoutReplica, outsideMeta, throughProxy}

// Pair is two things that a search should bring together: two features, or a use and the role of its server.
type Pair struct{ First, Second string }

func (p Pair) String() string { return fmt.Sprintf("%s + %s", p.First, p.Second) }

// Pairs returns all pairs that the rules of the features allow.
func Pairs() (all []Pair) {
	for _, u := range uses {
		for _, r := range serverRoles {
			all = append(all, Pair{string(u), string(r)})
		}
	}
	return append(all, slices.DeleteFunc(FeaturePairs(Features()), func(p Pair) bool {
		_, err := Case{With: []Feature{Feature(p.First), Feature(p.Second)}, Only: true}.Features()
		return err != nil
	})...)
}

// FeaturePairs returns the pairs within a list that is in the order of Features.
func FeaturePairs(features []Feature) (all []Pair) {
	for i, first := range features {
		for _, second := range features[i+1:] {
			all = append(all, Pair{string(first), string(second)})
		}
	}
	return all
}

// rolesFor returns what the server is to a key now.
func (n *simNode) rolesFor(key []byte) (is []role) {
	if n.proxy != nil {
		return []role{throughProxy}
	}
	c := n.core
	if c.Meta.Leader() == n.id() {
		is = append(is, onSequencer)
	}
	if voters := c.Meta.VoterNodes(); len(n.w.nodes) > len(voters) && !slices.Contains(voters, n.id()) {
		is = append(is, outsideMeta)
	}
	if c.Router.Directory() == nil {
		return is
	}
	switch d := c.Router.Directory().Lookup(key); {
	case d.ReplicaOn(n.id()) == nil:
		return append(is, withoutReplica)
	case c.Ranges.Readers.LedIn(d.RangeId) != 0:
		return append(is, onLeader)
	}
	return append(is, onFollower)
}

// served notes that a server has served a use of a key.
func (n *simNode) served(u use, key []byte) {
	for _, r := range n.rolesFor(key) {
		n.w.stats.Served[Pair{string(u), string(r)}] = true
	}
}

// servedRequest notes the uses of a client's request that has succeeded.
func (n *simNode) servedRequest(c *simClient, op *history.Op) {
	w, accesses := n.w, accessesOf(op)
	if len(accesses) == 0 {
		return
	}
	key, put := accesses[0].Start, firstPut(op)
	note := func(u use, applies bool) {
		if applies {
			n.served(u, key)
		}
	}
	note(usePut, op.Put != nil)
	note(useGet, op.Range != nil && len(op.Range.RangeEnd) == 0)
	note(useList, len(op.Range.GetRangeEnd()) > 0)
	note(useDelete, op.Delete != nil)
	note(useTxn, op.Txn != nil)
	note(useLease, put.GetLease() != 0)
	note(useLargeValue, len(put.GetValue()) >= mvcc.LargeRowBytes)
	note(useUser, c.user() != "")
	note(useFill, w.filler != nil && slices.Contains(w.filler.clients[:], c))
	note(useQuota, put != nil && w.opt.PrefixKeys > 0)
	note(useImport, isGuestKey(key))
	note(useFollower, w.following.copying())
	note(useLostMembers, w.outage != nil)
}

// firstPut returns a request's put or the first operation of its transaction, if that is a put. It may return nil.
func firstPut(op *history.Op) *pb.PutRequest {
	if ops := op.Txn.GetSuccess(); len(ops) > 0 {
		return ops[0].GetRequestPut()
	}
	return op.Put
}
