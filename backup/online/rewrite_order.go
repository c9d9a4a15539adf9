package online

import (
	"bytes"
	"hash/maphash"
	"math"
	"strings"

	"github.com/hawser-kv/hawser/internal/kube"
)

// Kubernetes' controllers act on each object as soon as it is written, so the objects of a plan are written in waves:
//
//   - A namespace or a definition precedes its objects, and an owner its dependents. The garbage collector would
//     delete a dependent whose owner is absent.
//   - Objects that own nothing precede the owners. A StatefulSet would otherwise get new claims.
//   - An owner without an owner is followed at once by its dependents, before its controller makes others.
//   - Volumes follow the others. Kubernetes would reclaim a volume whose claim is absent.
//   - Encrypted objects follow all others, which may be their owners.
//   - Deletes come last. Owners go first, so that none replaces its dependents, and namespaces and definitions last.
const (
	volumeWave      = math.MaxUint32 / 4
	encryptedWave   = math.MaxUint32 / 2
	firstDeleteWave = encryptedWave + 1
	lastWave        = math.MaxUint32
)

// nodeID is one more than a node's index, so that 0 is none.
type nodeID uint32

// objectMark is what a step records of its Kubernetes object.
type objectMark struct {
	node nodeID
	// supplants means that the key has another object now, with another UID.
	supplants bool
	// isEnding means that the present object is being deleted. The rest of its deletion is no conflict.
	isEnding bool
	// standIn, unless 0, is the create revision of a controller's object that has the key. It replaces Seen as the
	// guard, because the status of a new object changes faster than a distant writer can follow.
	standIn int64
}

// name is the hash of a UID, a namespace or a custom kind, by which objects refer to each other.
type name uint64

var nameSeed = maphash.MakeSeed()

func nameOf(parts ...string) name {
	var padded [3]string
	copy(padded[:], parts)
	return name(maphash.Comparable(nameSeed, padded))
}

// node is an object that a plan writes or deletes.
type node struct {
	owners []name
	// namespace and group are those in which the object lies. group is an API group.
	namespace, group name
	action           Action
	// isContainer marks a namespace or a definition.
	isContainer, isEncrypted, isVolume, isEnding, ownsOthers bool

	placed bool
	place  place
}

// place is when an object is written.
type place struct {
	wave uint32
	// head is the owner that the object follows within its wave, or else the object itself.
	head nodeID
	// settles means that Kubernetes must have seen the earlier waves first.
	settles bool
}

// graph has the objects of a plan.
type graph struct {
	nodes []node
	// named has the nodes of each name. An API group has one for each of its definitions.
	named map[name][]nodeID
	// encrypted counts the encrypted objects that are put, and firstEncrypted is the key of one.
	encrypted      int64
	firstEncrypted []byte
}

// add records a step that writes, if its value or the present one is a Kubernetes object.
func (g *graph) add(s *Step, present []byte) objectMark {
	old, wasObject := kube.Recognize(present)
	o, isObject := kube.Recognize(s.Value)
	if !isObject && !wasObject {
		return objectMark{}
	} else if !isObject {
		o = old
	}
	id := nodeID(len(g.nodes) + 1)
	n := node{action: s.Action, isEncrypted: o.Encrypted, namespace: nameOf("namespace", o.Namespace), group: nameOf("group", o.Group())}
	for _, owner := range o.Owners {
		n.owners = append(n.owners, nameOf("uid", owner.UID))
	}
	g.name(id, nameOf("uid", o.UID), o.UID != "")
	g.name(id, nameOf("namespace", o.Name), o.IsNamespace())
	_, group, _ := strings.Cut(o.Name, ".") // A definition is named after its plural and its group.
	g.name(id, nameOf("group", group), o.IsDefinition())
	n.isContainer = o.IsNamespace() || o.IsDefinition()
	n.isVolume = o.GroupKind() == "PersistentVolume"
	n.isEnding = old.Deleting
	g.nodes = append(g.nodes, n)
	if (o.Encrypted || old.Encrypted) && s.Action != ActionDelete {
		if g.encrypted++; g.encrypted == 1 {
			g.firstEncrypted = bytes.Clone(s.Key)
		}
	}
	return objectMark{node: id, isEnding: old.Deleting, supplants: s.Action == ActionChange && o.UID != "" && old.UID != "" && o.UID != old.UID}
}

func (g *graph) name(id nodeID, n name, applies bool) {
	if applies {
		g.named[n] = append(g.named[n], id)
	}
}

func (g *graph) node(id nodeID) *node { return &g.nodes[id-1] }

// find returns the nodes with some names that are deleted if n is, and written if n is.
func (g *graph) find(n *node, names ...name) (found []nodeID) {
	for _, name := range names {
		for _, id := range g.named[name] {
			if (g.node(id).action == ActionDelete) == (n.action == ActionDelete) {
				found = append(found, id)
			}
		}
	}
	return found
}

// dependsOnOthers reports whether the plan also has an object's namespace, or one of its owners.
func (g *graph) dependsOnOthers(id nodeID) bool {
	n := g.node(id)
	return len(g.find(n, n.namespace))+len(g.find(n, n.owners...)) > 0
}

// markOwners prepares placeOf, once all nodes are added.
func (g *graph) markOwners() {
	for i := range g.nodes {
		for _, owner := range g.find(&g.nodes[i], g.nodes[i].owners...) {
			g.node(owner).ownsOthers = true
		}
	}
}

// placeOf returns when an object is written. Of objects that own each other, one comes first.
func (g *graph) placeOf(id nodeID) place {
	n := g.node(id)
	if n.placed {
		return n.place
	}
	n.placed, n.place = true, place{head: id}
	p, owners := n.place, g.find(n, n.owners...)
	switch {
	case n.action == ActionDelete && n.isContainer:
		p.wave = lastWave
	case n.action == ActionDelete:
		p.wave = firstDeleteWave
		for _, owner := range owners {
			if !g.node(owner).isContainer {
				p.wave = max(p.wave, g.placeOf(owner).wave+1)
			}
		}
	case n.isEncrypted:
		p.wave = encryptedWave
	default:
		p = g.placeOfVisible(id, owners)
	}
	n.place = p
	return p
}

// placeOfVisible is placeOf for an object that is written, and whose metadata can be read.
func (g *graph) placeOfVisible(id nodeID, owners []nodeID) place {
	n, p := g.node(id), place{head: id}
	if n.isVolume {
		p.wave, p.settles = volumeWave, true
	}
	for _, container := range g.find(n, n.namespace, n.group) {
		p.wave = max(p.wave, g.placeOf(container).wave+1)
		// The API server refuses what controllers create, until it has seen that the container's deletion is off.
		p.settles = p.settles || g.node(container).isEnding
	}
	if len(owners) == 0 && n.ownsOthers && !n.isContainer {
		p.wave++
	}
	// The garbage collector takes a custom owner for absent until the API server has seen its definition.
	for _, definition := range g.find(n, n.group) {
		p.settles = p.settles || g.node(definition).action == ActionCreate
	}
	for _, ownerID := range owners {
		owner, at := g.node(ownerID), g.placeOf(ownerID)
		if len(owners) == 1 && len(owner.owners) == 0 && !owner.isContainer && at.wave >= p.wave {
			return place{wave: at.wave, head: ownerID, settles: p.settles}
		}
		p.wave = max(p.wave, at.wave+1)
		// The collector remembers which owners were deleted. If it sees a Pod before the Pod's ReplicaSet, it
		// examines the ReplicaSet, and deletes that because it remembers the Deployment.
		p.settles = p.settles || len(owner.owners) > 0 && owner.action == ActionCreate
	}
	return p
}
