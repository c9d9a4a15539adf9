package helm

import (
	"errors"
	"fmt"
	"net/http"
	"testing"
)

// kustomize rejects two objects with one identity, and Argo CD keeps the last.
func TestEveryObjectHasItsOwnName(t *testing.T) {
	requireTools(t)
	for variant, args := range variants {
		for _, mode := range []string{"--is-upgrade=false", "--is-upgrade"} {
			seen := map[string]bool{}
			for _, o := range render(t, chart, append([]string{mode}, args...)...) {
				name := o["metadata"].(object)["name"].(string)
				id := fmt.Sprint(o["kind"], " ", name)
				if seen[id] || o["kind"] == "Job" && len(name) > 63 {
					t.Errorf("%s: %s is repeated or too long", variant, id)
				}
				seen[id] = true
			}
		}
	}
}

func TestAffinityIsAddedToTheUsers(t *testing.T) {
	requireTools(t)
	type workload struct {
		Spec struct {
			Template struct {
				Spec struct {
					Affinity struct {
						NodeAffinity    object
						PodAntiAffinity struct{ PreferredDuringSchedulingIgnoredDuringExecution []struct{ Weight int } }
					}
				}
			}
		}
	}
	objects := render(t, chart, everything,
		`--set-json=affinity.podAntiAffinity={"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 7, "podAffinityTerm": {"topologyKey": "rack"}}]}`)
	members := find[workload](t, objects, "StatefulSet", prefix).Spec.Template.Spec.Affinity
	proxies := find[workload](t, objects, "Deployment", prefix+"-proxy").Spec.Template.Spec.Affinity
	wantEqual(t, "the members' terms", fmt.Sprint(members.PodAntiAffinity, members.NodeAffinity != nil), "{[{7} {100}]} true")
	wantEqual(t, "the proxies' terms", fmt.Sprint(proxies.PodAntiAffinity, proxies.NodeAffinity != nil), "{[{100}]} false")
}

// Argo CD runs the pre-upgrade hook at its first sync, in a namespace that has nothing else.
func testPrepareBeforeTheInstallation(t *testing.T, c *cluster) {
	const namespace, name = "first-sync", prefix + "-hook-prepare"
	c.createNamespace(t, namespace)
	jobs := "/apis/batch/v1/namespaces/" + namespace + "/jobs"
	objects := render(t, chart, "--namespace="+namespace, "--set=tls.enabled=true,tls.source=secrets,auth.enabled=true,hooks.timeoutSeconds=60")
	check(t, c.call(http.MethodPost, jobs, find[object](t, objects, "Job", name), nil))
	var job struct {
		Status struct{ Succeeded, Failed int }
	}
	await(t, func() error {
		if err := c.call(http.MethodGet, jobs+"/"+name, nil, &job); err != nil || job.Status.Succeeded+job.Status.Failed > 0 {
			return err
		}
		return errors.New("the hook has not ended")
	})
	wantEqual(t, "failed pods", job.Status.Failed, 0)
}

// The first node is by far the largest, so the scheduler's other scores favour it.
func testNodesWithoutZones(t *testing.T, c *cluster) {
	for i, size := range []int{64, 2, 2} {
		name := fmt.Sprint("bare-", i)
		check(t, c.call(http.MethodPost, "/api/v1/nodes", object{
			"metadata": object{"name": name, "labels": object{"kubernetes.io/hostname": name, "pool": "bare"}},
			"spec":     object{"taints": []object{{"key": "bare", "effect": "NoSchedule"}}},
			"status":   object{"capacity": object{"cpu": fmt.Sprint(size), "memory": fmt.Sprint(2*size, "Gi"), "pods": "110"}},
		}, nil))
	}
	r := newRelease(t, c, "bare", "nodeSelector.pool=bare", "tolerations[0].key=bare", "tolerations[0].operator=Exists")
	r.upgrade()
	nodes := map[string]bool{}
	for _, p := range r.pods() {
		nodes[p.Spec.NodeName] = true
	}
	wantEqual(t, "nodes with a member", len(nodes), 3)
	r.uninstall()
}
