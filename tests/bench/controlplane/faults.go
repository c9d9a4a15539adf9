package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/bench/harness"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

// downtime is how long a killed member stays down. It exceeds the 10 s within which a controller must renew its Lease.
const downtime = 12 * time.Second

// disturb splits ranges during the update to a version, kills the sequencer once half of the pods are
// updated, and starts it again. It fails if the update was over before the kill.
func disturb(ctx context.Context, p *plane, pods, version int) error {
	if err := p.store.Split(ctx, splitKeys(pods, version)); err != nil {
		return err
	}
	var progress deployments
	err := await(ctx, "half of the update", func() (err error) {
		if progress, err = listDeployments(ctx, p.api); err == nil && progress.updated(version) < pods/2 {
			err = fmt.Errorf("%d pods are updated", progress.updated(version))
		}
		return err
	})
	if err != nil {
		return err
	}
	if progress.finished(pods, version) {
		return errors.New("the update finished before the sequencer could be killed; use more pods")
	}
	status, err := p.store.Admin().ClusterStatus(ctx, &adminpb.ClusterStatusRequest{})
	if err != nil {
		return err
	}
	victim, err := sequencerOf(status, p.store.Members)
	if err != nil {
		return err
	}
	victim.Kill()
	say("killed the sequencer %s, with %d ranges and %d of %d pods updated", victim.Name, status.Ranges, progress.updated(version), pods)
	if err := harness.Pause(ctx, downtime); err != nil {
		return err
	}
	if _, err := p.store.Restart(ctx, victim); err != nil {
		return err
	}
	return resync(ctx, p.api, version)
}

// resync annotates the pods that wait for KWOK, so that it looks at them again. Unlike a kubelet, it
// never retries a write that the store has failed.
func resync(ctx context.Context, api *apiClient, version int) error {
	const path = "/api/v1/namespaces/default/pods"
	var pods struct {
		Items []struct {
			Metadata struct{ Name, DeletionTimestamp string }
			Spec     struct{ NodeName string }
			Status   struct{ Phase string }
		}
	}
	if err := api.get(ctx, path, &pods); err != nil {
		return err
	}
	patch := fmt.Appendf(nil, `{"metadata": {"annotations": {"resync": "%d"}}}`, version)
	for _, pod := range pods.Items {
		starting := pod.Spec.NodeName != "" && pod.Status.Phase == "Pending"
		if !starting && pod.Metadata.DeletionTimestamp == "" {
			continue
		}
		_, err := api.call(ctx, http.MethodPatch, path+"/"+pod.Metadata.Name, "application/merge-patch+json", patch)
		if err != nil && !errors.Is(err, errNotFound) {
			return err
		}
	}
	return nil
}

// splitKeys separates the busy resources and the deployments' pods. Each version has other keys.
func splitKeys(pods, version int) (keys [][]byte) {
	for _, resource := range []string{"deployments", "events", "leases", "minions", "replicasets"} {
		keys = append(keys, fmt.Appendf(nil, "/registry/%s/%d", resource, version))
	}
	for first := 0; first < pods; first += podsPerDeployment {
		keys = append(keys, fmt.Appendf(nil, "%s%s-%d", podPrefix, deploymentName(first), version))
	}
	return keys
}

func sequencerOf(status *adminpb.ClusterStatusResponse, members []*processes.Member) (*processes.Member, error) {
	for _, n := range status.Nodes {
		i := slices.IndexFunc(members, func(m *processes.Member) bool { return m.Name == n.Name })
		if n.NodeId == status.SequencerNodeId && i >= 0 {
			return members[i], nil
		}
	}
	return nil, errors.New("the status names no sequencer")
}
