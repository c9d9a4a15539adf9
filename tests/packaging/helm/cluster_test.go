package helm

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"
)

const zoneLabel = "topology.kubernetes.io/zone"

var zones = []string{"zone-a", "zone-b", "zone-c"}

// cluster is a Kubernetes cluster with two nodes in each zone.
type cluster struct {
	*controlPlane
	network *network
	// files holds the volumes, and the logs and other files of the pods.
	files string

	mu sync.Mutex
	// pods are those that have been started, by UID.
	pods map[string]*podRunner
	// held is the path of a pod that is not started, as if its image could not be pulled.
	held string
	// isolated is the path of a pod that starts without a route to the others.
	isolated string
}

func startCluster(t *testing.T) *cluster {
	c := &cluster{network: startNetwork(t), controlPlane: startControlPlane(t), files: t.TempDir(), pods: map[string]*podRunner{}}
	for i := range 2 * len(zones) {
		name, zone := fmt.Sprint("node-", i), zones[i%len(zones)]
		check(t, c.call(http.MethodPost, "/api/v1/nodes", object{
			"metadata": object{"name": name, "labels": object{"kubernetes.io/hostname": name, zoneLabel: zone}},
			"status":   object{"capacity": object{"cpu": "16", "memory": "64Gi", "pods": "110"}},
		}, nil))
	}
	var running sync.WaitGroup
	running.Go(func() {
		provisioned := map[string]bool{}
		for pause(t.Context(), pollInterval) {
			if err := errors.Join(c.provisionVolumes(provisioned), c.publishServices(), c.syncPods(t.Context(), &running)); err != nil {
				t.Error(err)
				return
			}
		}
	})
	t.Cleanup(running.Wait)
	return c
}

// pause reports whether the time has passed before ctx ended.
func pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

func (c *cluster) volumeDir(of claim) string {
	return filepath.Join(c.files, "volumes", of.Metadata.UID)
}

// provisionVolumes gives each new claim an empty volume. Like a new ext4 file system, it has lost+found.
func (c *cluster) provisionVolumes(provisioned map[string]bool) error {
	claims, err := items[claim](c.controlPlane, "/api/v1/persistentvolumeclaims")
	for _, cl := range claims {
		if m := cl.Metadata; !provisioned[m.UID] {
			provisioned[m.UID] = true
			err = errors.Join(err, os.MkdirAll(filepath.Join(c.volumeDir(cl), "lost+found"), 0o755),
				c.call(http.MethodPost, "/api/v1/persistentvolumes", object{"metadata": object{"name": m.UID}, "spec": object{
					"accessModes": cl.Spec.AccessModes, "capacity": cl.Spec.Resources.Requests, "hostPath": object{"path": c.volumeDir(cl)},
					"claimRef": object{"namespace": m.Namespace, "name": m.Name, "uid": m.UID},
				}}, nil))
		}
	}
	return err
}

func (c *cluster) publishServices() error {
	services, err := items[service](c.controlPlane, "/api/v1/services")
	if err != nil {
		return err
	}
	slices, err := items[endpointSlice](c.controlPlane, "/apis/discovery.k8s.io/v1/endpointslices")
	if err != nil {
		return err
	}
	return c.network.update(services, slices)
}

// syncPods starts the pods that have been scheduled, and stops those that have been deleted.
func (c *cluster) syncPods(ctx context.Context, running *sync.WaitGroup) error {
	pods, err := items[pod](c.controlPlane, "/api/v1/pods")
	if err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	listed := map[string]bool{}
	for _, p := range pods {
		uid := p.Metadata.UID
		if listed[uid] = true; p.Spec.NodeName == "" || c.pods[uid] == nil && p.Metadata.path("pods") == c.held {
			continue
		}
		if c.pods[uid] == nil {
			c.pods[uid] = newPodRunner(ctx, c, p, len(c.pods))
			c.pods[uid].isolated = p.Metadata.path("pods") == c.isolated
			running.Go(c.pods[uid].run)
		}
		if p.Metadata.DeletionTimestamp != "" {
			c.pods[uid].terminate()
		}
	}
	for uid, r := range c.pods {
		if !listed[uid] {
			r.kill()
		}
	}
	return nil
}
