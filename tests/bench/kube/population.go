package kube

import (
	"fmt"
	"math/rand/v2"
)

const (
	podPrefix   = "/registry/pods/"
	eventPrefix = "/registry/events/"
	nodePrefix  = "/registry/minions/"
	leasePrefix = "/registry/leases/"

	// The pods of a deployment share a template and have adjacent keys.
	podsPerDeployment = 10
	podsPerNamespace  = 1200
)

type kind uint8

const (
	podKind kind = iota
	nodeKind
	leaseKind
	eventKind
)

// record is what the writers know of a stored object. One writer owns it at a time. It has no
// pointers, because there are millions.
type record struct {
	// stored is zero if the key does not exist.
	stored version
	index  int
	// generation counts how often a pod was replaced.
	generation int32
	kind       kind
	// ambiguous: a write failed, and may have been applied.
	ambiguous bool
}

// shapes has the templates of each kind.
type shapes [eventKind + 1][]*template

func newShapes(seed uint64) *shapes {
	return &shapes{
		podKind: templates(seed, 512, newPod), nodeKind: templates(seed, 64, newNode),
		leaseKind: templates(seed, 64, newNodeLease), eventKind: templates(seed, 256, newEvent),
	}
}

// population is the objects of one Kubernetes cluster.
type population struct {
	shapes              *shapes
	pods, nodes, leases []record
}

func newPopulation(s *shapes, pods, nodes int) *population {
	records := func(k kind, n int) []record {
		all := make([]record, n)
		for i := range all {
			all[i] = record{kind: k, index: i}
		}
		return all
	}
	return &population{s, records(podKind, pods), records(nodeKind, nodes), records(leaseKind, nodes)}
}

func (p *population) namespaces() int { return (len(p.pods)-1)/podsPerNamespace + 1 }

func namespace(prefix string, n int) string { return fmt.Sprintf("%sns-%04d/", prefix, n) }

func (p *population) template(r *record) *template {
	i, all := r.index, p.shapes[r.kind]
	if r.kind == podKind {
		i /= podsPerDeployment
	}
	return all[i%len(all)]
}

func (p *population) key(r *record) []byte {
	switch r.kind {
	case podKind:
		return fmt.Appendf(nil, "%s%s-%010x-%05x", namespace(podPrefix, r.index/podsPerNamespace), p.template(r).name,
			r.index/podsPerDeployment, int(r.generation)*podsPerDeployment+r.index%podsPerDeployment)
	case nodeKind:
		return fmt.Appendf(nil, "%snode-%05d", nodePrefix, r.index)
	case leaseKind:
		return fmt.Appendf(nil, "%skube-node-lease/node-%05d", leasePrefix, r.index)
	}
	return fmt.Appendf(nil, "%s%s.%016x", namespace(eventPrefix, r.index%p.namespaces()), p.template(r).name, r.index)
}

// value overwrites buffer with the object's next version.
func (p *population) value(buffer []byte, r *record) []byte {
	return p.template(r).render(buffer, uint64(r.index)<<24|uint64(r.generation)<<2|uint64(r.kind), uint64(r.stored.revision))
}

// queue returns the records in a random order. A writer takes one, and puts it back afterwards.
func queue(records []record, random *rand.Rand) chan *record {
	q := make(chan *record, len(records))
	for _, i := range random.Perm(len(records)) {
		q <- &records[i]
	}
	return q
}

// end returns the end of the keys that have a prefix.
func end(prefix string) []byte {
	b := []byte(prefix)
	b[len(b)-1]++
	return b
}
