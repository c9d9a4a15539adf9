package simulation

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// wipeFounders loses a majority of the first meta voters, one by one. They then start empty while they
// are cut off, which is a world of its own, and bootstrap a second cluster with the same ids.
func (a *attrition) wipeFounders() error {
	w := a.w
	if !w.opt.attrition.wipedFounders {
		return nil
	}
	founders := w.nodes[:min(w.opt.Nodes, placementpb.MaxMetaVoters)]
	for {
		alive := slices.DeleteFunc(slices.Clone(founders), func(n *simNode) bool { return n.gone || !a.works(n) })
		if len(founders)-len(alive) > len(founders)/2 {
			break
		}
		if len(a.working()) < attritionReplicas {
			return nil
		}
		if err := a.lose(alive[w.rng.IntN(len(alive))]); err != nil {
			return err
		}
	}
	second, err := newWorld(Options{
		Seed: w.opt.Seed, Variant: w.opt.Variant + 1, Nodes: w.opt.Nodes, Replicas: attritionReplicas, Shards: 1, Registers: true, Network: w.net.opt,
	})
	if err != nil {
		return err
	}
	return errors.Join(a.meetRivals(second), second.close())
}

// meetRivals lets the second cluster start, and connects the two. The working members must reject the
// newcomers and keep serving, and the newcomers must end.
func (a *attrition) meetRivals(second *world) error {
	w := a.w
	var newcomers []*simNode
	for i, n := range second.nodes {
		if old := w.nodes[i]; i < placementpb.MaxMetaVoters && old.down {
			newcomers = append(newcomers, n)
		} else {
			second.failedIf(n.holdDown())
		}
	}
	if err := second.quiesce(func() bool {
		return !slices.ContainsFunc(newcomers, func(n *simNode) bool { return !n.core.Admission.OnRecord() || !n.core.Admission.Admitted() })
	}); err != nil {
		return fmt.Errorf("the wiped founders do not bootstrap: %w", err)
	}
	if err := w.stepFor(time.Second); err != nil {
		return err
	}
	w.stats.Sightings[rivalCluster]++
	for _, n := range newcomers {
		if w.nodes[n.index].gone { // Nobody dials a removed member.
			continue
		}
		for _, member := range a.working() {
			if member.introduceTo(n) || member.core.Admission.CheckCaller(n.id(), n.core.Incarnation()) == nil || n.introduceTo(member) {
				return fmt.Errorf("node %d talks to the wiped founder %d", member.index, n.index)
			}
		}
		if why := n.core.Members.Excluded(); !errors.As(why, new(membership.BootstrappedError)) {
			return fmt.Errorf("the wiped founder %d has met the running cluster, and ends with: %v", n.index, why)
		}
	}
	return a.awaitWrite()
}
