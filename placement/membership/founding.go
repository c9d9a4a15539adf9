package membership

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// foundingFormat is the version of the row with the Founding.
const foundingFormat = 1

// foundingRows says how it is sealed.
var foundingRows = durable.Rows{Format: foundingFormat, BigEndian: true}

// foundingKey is where it is.
var foundingKey = durable.NodeKey("founding")

// Founding is who the nodes of the cluster were when it was made or, on a node that
// joined later, at that time. The current members are in View.
type Founding struct{ *placementpb.Founding }

// Alone is the founding of a node without peers, with which a directory has no row.
func Alone(nodeID uint64) Founding {
	return Founding{Founding: &placementpb.Founding{Members: []*placementpb.FoundingMember{{NodeId: nodeID}}, Replicas: 1}}
}

// Several says that the node has peers.
func (f Founding) Several() bool { return len(f.Members) > 1 || f.Joined != nil }

// List returns the members that the node starts from.
func (f Founding) List() *placementpb.NodeList {
	if f.Joined != nil {
		return f.Joined
	}
	l := &placementpb.NodeList{}
	for _, m := range f.Members {
		l.Nodes = append(l.Nodes, &placementpb.Node{NodeId: m.NodeId, Name: m.Name, PeerUrls: m.PeerUrls})
	}
	return l
}

// ReplicaTarget returns the most voters that a range gets once the members change. A cluster
// that began with fewer replicas than nodes keeps that number. In any other, the flag decides,
// but it never takes replicas away.
func (f Founding) ReplicaTarget(flag int) int {
	if f.Replication() < len(f.Members) {
		return f.Replication()
	}
	return max(f.Replication(), cmp.Or(flag, placementpb.AutoReplicas))
}

// IDs returns the ids of the founders.
func (f Founding) IDs() []uint64 {
	ids := make([]uint64, len(f.Members))
	for i, m := range f.Members {
		ids[i] = m.NodeId
	}
	return ids
}

// Member returns a member, nil if there is none with that id.
func (f Founding) Member(nodeID uint64) *placementpb.FoundingMember {
	if i := slices.Index(f.IDs(), nodeID); i >= 0 {
		return f.Members[i]
	}
	return nil
}

// OtherFlags says that the data of a member is started with the flags of another one: nobody
// would find it at its own address, and it would never be ready.
func (f Founding) OtherFlags(ofData, ofFlags uint64) error {
	data, flags := f.Member(ofData), f.Member(ofFlags)
	return fmt.Errorf("this is the data of member %q (%x) at %s, and the flags are those of member %q (%x) at %s: "+
		"start it with --name, --listen-peer-urls and --initial-advertise-peer-urls of member %q, or give the --data-dir of member %q",
		data.Name, ofData, strings.Join(data.PeerUrls, ","), flags.Name, ofFlags, strings.Join(flags.PeerUrls, ","), data.Name, flags.Name)
}

// MetaVoters are the nodes that carry the meta group. The replica id of each is its place
// among them, from 1.
func (f Founding) MetaVoters() []uint64 {
	return f.IDs()[:min(len(f.Members), placementpb.MaxMetaVoters)]
}

// BootstrapsMeta reports whether a node is among the first voters of the meta group. Any other
// starts with an uninitialized replica.
func (f Founding) BootstrapsMeta(nodeID uint64) bool { return slices.Contains(f.MetaVoters(), nodeID) }

// MetaReplica is the replica id of a node in the meta group, which never changes.
func (f Founding) MetaReplica(nodeID uint64) uint64 { return f.List().MetaReplica(nodeID) }

// MetaReplicas are the replica ids of the meta group.
func (f Founding) MetaReplicas() []uint64 {
	ids := make([]uint64, len(f.MetaVoters()))
	for i := range ids {
		ids[i] = uint64(i + 1)
	}
	return ids
}

// Replication is how many nodes hold each range.
func (f Founding) Replication() int { return min(len(f.Members), int(f.Replicas)) }

// FirstReplicas are those of the first range.
func (f Founding) FirstReplicas() []*rangepb.Replica {
	replicas := make([]*rangepb.Replica, f.Replication())
	for i := range replicas {
		replicas[i] = &rangepb.Replica{NodeId: f.Members[i].NodeId, ReplicaId: uint64(i + 1)}
	}
	return replicas
}

// Check refuses what cannot be a cluster of which a node is a member.
func (f Founding) Check(nodeID uint64) error {
	if l := f.Joined; l != nil {
		if wrong := meta.CheckMembers(l); wrong != "" || l.Get(nodeID) == nil {
			return fmt.Errorf("node %x joined members that are invalid or lack it: %s", nodeID, wrong)
		}
		return nil
	}
	ids := f.IDs()
	if !slices.IsSorted(ids) || len(slices.Compact(slices.Clone(ids))) != len(ids) || f.Replicas == 0 {
		return fmt.Errorf("members %x with %d replicas", ids, f.Replicas)
	}
	if !slices.Contains(ids, nodeID) {
		return fmt.Errorf("node %x is none of the members %x", nodeID, ids)
	}
	return nil
}

// ReadFounding returns the founding that the engine knows. A node that was alone when its
// directory was made has none there: then found is false, and f is that of such a node.
func ReadFounding(r pebble.Reader, nodeID uint64) (f Founding, found bool, err error) {
	f = Founding{Founding: &placementpb.Founding{}}
	found, err = meta.ReadNodeRow(r, foundingRows, "row of the cluster's members", foundingKey, func(payload []byte) error {
		return cmp.Or(proto.Unmarshal(payload, f.Founding), f.Check(nodeID))
	})
	if !found && err == nil {
		f = Alone(nodeID)
	}
	return f, found, err
}

// Stage writes the founding of a new cluster.
func (f Founding) Stage(b *pebble.Batch) error {
	row, err := proto.MarshalOptions{Deterministic: true}.MarshalAppend(foundingRows.Begin(nil), f.Founding)
	if err != nil {
		return err
	}
	return b.Set(foundingKey, foundingRows.Seal(row, 0, foundingKey), nil)
}

// FirstRanges is the directory of a new cluster: one range over everything, unless there
// are boundaries, with replicas on the first nodes, and the nodes.
func (f Founding) FirstRanges(clusterID uint64, boundaries [][]byte) *placementpb.Bootstrap {
	b := meta.NewBootstrap(clusterID, boundaries, f.FirstReplicas())
	if f.Several() { // else the one node says who it is when it registers
		b.Nodes = f.List().Nodes
	}
	return b
}
