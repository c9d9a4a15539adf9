package main

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

const (
	podsPerDeployment = 100
	podsPerNode       = 110

	deploymentsPath = "/apis/apps/v1/namespaces/default/deployments"
	// podPrefix and podPrefixEnd bound the pods' keys in the store.
	podPrefix, podPrefixEnd = "/registry/pods/default/", "/registry/pods/default0"
)

// populate creates the nodes and the deployments, and waits until all pods are ready.
func populate(ctx context.Context, api *apiClient, nodes, pods int) error {
	resources := object{"cpu": "32", "memory": "256Gi", "pods": strconv.Itoa(podsPerNode)}
	for i := range nodes {
		name := fmt.Sprintf("node-%04d", i)
		err := api.apply(ctx, "/api/v1/nodes/"+name, object{
			"apiVersion": "v1", "kind": "Node",
			"metadata": object{"name": name, "labels": object{"kubernetes.io/hostname": name, "kubernetes.io/os": "linux"}},
			"status":   object{"allocatable": resources, "capacity": resources},
		})
		if err != nil {
			return err
		}
	}
	return deploy(ctx, api, pods, 0)
}

// rollOut replaces all pods by those of another version, and waits until the old ones are deleted.
func rollOut(ctx context.Context, p *plane, pods, version int) error {
	if err := deploy(ctx, p.api, pods, version); err != nil {
		return err
	}
	return await(ctx, "the deletion of the old pods", func() error {
		resp, err := pb.NewKVClient(p.store.Conns[0]).Range(ctx, &pb.RangeRequest{Key: []byte(podPrefix), RangeEnd: []byte(podPrefixEnd), CountOnly: true})
		if err == nil && resp.Count != int64(pods) {
			err = fmt.Errorf("%d pods are stored", resp.Count)
		}
		return err
	})
}

func deploymentName(firstPod int) string { return fmt.Sprintf("web-%03d", firstPod/podsPerDeployment) }

// deploy applies a version of all deployments, and waits until only its pods run.
func deploy(ctx context.Context, api *apiClient, pods, version int) error {
	for first := 0; first < pods; first += podsPerDeployment {
		name := deploymentName(first)
		labels := object{"app": name}
		err := api.apply(ctx, deploymentsPath+"/"+name, object{
			"apiVersion": "apps/v1", "kind": "Deployment", "metadata": object{"name": name},
			"spec": object{
				"replicas": min(podsPerDeployment, pods-first), "selector": object{"matchLabels": labels},
				"template": object{
					"metadata": object{"labels": labels},
					"spec": object{"containers": []object{{
						"name": "web", "image": image(version), "resources": object{"requests": object{"cpu": "100m", "memory": "128Mi"}},
					}}},
				},
			},
		})
		if err != nil {
			return err
		}
	}
	return await(ctx, "the deployments", func() error {
		all, err := listDeployments(ctx, api)
		if err == nil && !all.finished(pods, version) {
			err = fmt.Errorf("%d of %d pods are updated", all.updated(version), pods)
		}
		return err
	})
}

// image names an image that nobody pulls.
func image(version int) string { return fmt.Sprint("web.invalid/web:", version) }

type deployment struct {
	Metadata struct{ Generation int64 }
	Spec     struct {
		Template struct {
			Spec struct{ Containers []struct{ Image string } }
		}
	}
	Status struct {
		ObservedGeneration                           int64
		Replicas, UpdatedReplicas, AvailableReplicas int
	}
}

type deployments []deployment

// listDeployments reads kube-apiserver's cache, so that polling adds no load to the store.
func listDeployments(ctx context.Context, api *apiClient) (deployments, error) {
	var list struct{ Items deployments }
	err := api.get(ctx, deploymentsPath+"?resourceVersion=0", &list)
	return list.Items, err
}

// updated counts the pods of a version. A status that describes an earlier version counts for nothing.
func (all deployments) updated(version int) (pods int) {
	for _, d := range all {
		if d.Status.ObservedGeneration == d.Metadata.Generation && d.Spec.Template.Spec.Containers[0].Image == image(version) {
			pods += d.Status.UpdatedReplicas
		}
	}
	return pods
}

// finished reports whether so many pods of a version are available, and no others are left.
func (all deployments) finished(pods, version int) bool {
	return all.updated(version) == pods && !slices.ContainsFunc(all, func(d deployment) bool {
		return d.Status.Replicas != d.Status.UpdatedReplicas || d.Status.AvailableReplicas != d.Status.UpdatedReplicas
	})
}
