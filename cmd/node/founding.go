package node

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/durable"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/keys"
	"github.com/hawser-kv/hawser/range/raftlog"
)

// foundingFormat is the version of the row with the Founding.
const foundingFormat = 1

// foundingRows says how it is sealed.
var foundingRows = durable.Rows{Format: foundingFormat, BigEndian: true}

// foundingKey is where it is.
var foundingKey = keys.Node("founding")

// founding is who the nodes of the cluster were when it was made or, on a node that
// joined later, at that time. The current members are Core.Members.
type founding struct{ *placementpb.Founding }

// alone is the founding of a node without peers, with which a directory has no row.
func alone(nodeID uint64) founding {
	return founding{&placementpb.Founding{Members: []*placementpb.FoundingMember{{NodeId: nodeID}}, Replicas: 1}}
}

// several says that the node has peers.
func (f founding) several() bool { return len(f.Members) > 1 || f.Joined != nil }

// list returns the members that the node starts from.
func (f founding) list() *placementpb.NodeList {
	if f.Joined != nil {
		return f.Joined
	}
	l := &placementpb.NodeList{}
	for _, m := range f.Members {
		l.Nodes = append(l.Nodes, &placementpb.Node{NodeId: m.NodeId, Name: m.Name, PeerUrls: m.PeerUrls})
	}
	return l
}

// replicaTarget returns the most voters that a range gets once the members change. A cluster
// that began with fewer replicas than nodes keeps that number. In any other, the flag decides,
// but it never takes replicas away.
func (f founding) replicaTarget(flag int) int {
	if f.replicas() < len(f.Members) {
		return f.replicas()
	}
	return max(f.replicas(), cmp.Or(flag, placementpb.AutoReplicas))
}

func (f founding) ids() []uint64 {
	ids := make([]uint64, len(f.Members))
	for i, m := range f.Members {
		ids[i] = m.NodeId
	}
	return ids
}

// member returns a member, nil if there is none with that id.
func (f founding) member(nodeID uint64) *placementpb.FoundingMember {
	if i := slices.Index(f.ids(), nodeID); i >= 0 {
		return f.Members[i]
	}
	return nil
}

// otherFlags says that the data of a member is started with the flags of another one: nobody
// would find it at its own address, and it would never be ready.
func (f founding) otherFlags(ofData, ofFlags uint64) error {
	data, flags := f.member(ofData), f.member(ofFlags)
	return fmt.Errorf("this is the data of member %q (%x) at %s, and the flags are those of member %q (%x) at %s: "+
		"start it with --name, --listen-peer-urls and --initial-advertise-peer-urls of member %q, or give the --data-dir of member %q",
		data.Name, ofData, strings.Join(data.PeerUrls, ","), flags.Name, ofFlags, strings.Join(flags.PeerUrls, ","), data.Name, flags.Name)
}

// metaVoters are the nodes that carry the meta group. The replica id of each is its place
// among them, from 1.
func (f founding) metaVoters() []uint64 {
	return f.ids()[:min(len(f.Members), placementpb.MaxMetaVoters)]
}

// bootstrapsMeta reports whether a node is among the first voters of the meta group. Any other
// starts with an uninitialized replica.
func (f founding) bootstrapsMeta(nodeID uint64) bool { return slices.Contains(f.metaVoters(), nodeID) }

// metaReplica is the replica id of a node in the meta group, which never changes.
func (f founding) metaReplica(nodeID uint64) uint64 { return f.list().MetaReplica(nodeID) }

// metaReplicas are the replica ids of the meta group.
func (f founding) metaReplicas() []uint64 {
	ids := make([]uint64, len(f.metaVoters()))
	for i := range ids {
		ids[i] = uint64(i + 1)
	}
	return ids
}

// replicas is how many nodes hold each range.
func (f founding) replicas() int { return min(len(f.Members), int(f.Replicas)) }

// firstReplicas are those of the first range.
func (f founding) firstReplicas() []*rangepb.Replica {
	replicas := make([]*rangepb.Replica, f.replicas())
	for i := range replicas {
		replicas[i] = &rangepb.Replica{NodeId: f.Members[i].NodeId, ReplicaId: uint64(i + 1)}
	}
	return replicas
}

// check refuses what cannot be a cluster of which a node is a member.
func (f founding) check(nodeID uint64) error {
	if l := f.Joined; l != nil {
		if wrong := meta.CheckMembers(l); wrong != "" || l.Get(nodeID) == nil {
			return fmt.Errorf("node %x joined members that are invalid or lack it: %s", nodeID, wrong)
		}
		return nil
	}
	ids := f.ids()
	if !slices.IsSorted(ids) || len(slices.Compact(slices.Clone(ids))) != len(ids) || f.Replicas == 0 {
		return fmt.Errorf("members %x with %d replicas", ids, f.Replicas)
	}
	if !slices.Contains(ids, nodeID) {
		return fmt.Errorf("node %x is none of the members %x", nodeID, ids)
	}
	return nil
}

// readFounding returns the founding that the engine knows. A node that was alone when its
// directory was made has none there: then found is false, and f is that of such a node.
func readFounding(r pebble.Reader, nodeID uint64) (f founding, found bool, err error) {
	row, closer, err := r.Get(foundingKey)
	if errors.Is(err, pebble.ErrNotFound) {
		return alone(nodeID), false, nil
	}
	if err != nil {
		return founding{}, false, err
	}
	f = founding{&placementpb.Founding{}}
	payload, err := foundingRows.Open("row of the cluster's members", foundingKey, row)
	if err == nil {
		err = proto.Unmarshal(payload, f.Founding)
	}
	if err == nil {
		err = f.check(nodeID)
	}
	if err = errors.Join(err, closer.Close()); err != nil && !durable.IsNewer(err) {
		err = fmt.Errorf("%w: %w", raftlog.ErrCorrupt, err)
	}
	return f, true, err
}

// stage writes the founding of a new cluster.
func (f founding) stage(b *pebble.Batch) error {
	row, err := proto.MarshalOptions{Deterministic: true}.MarshalAppend(foundingRows.Begin(nil), f.Founding)
	if err != nil {
		return err
	}
	return b.Set(foundingKey, foundingRows.Seal(row, 0, foundingKey), nil)
}
