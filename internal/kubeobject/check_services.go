package kubeobject

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/hawser-kv/hawser/internal/kube"
)

const servicesFolder = "services/specs/"

// services are the restored Services.
type services struct {
	allocations map[string]bool
	balancers   []balancer
	unreadable  int
}

// balancer is a Service whose load balancer had addresses.
type balancer struct{ name, uid, addresses string }

type service struct {
	Metadata metadata
	Spec     struct {
		ClusterIP           string
		ClusterIPs          []string
		Ports               []struct{ NodePort int }
		HealthCheckNodePort int
	}
	Status struct {
		LoadBalancer struct {
			Ingress []struct{ IP, Hostname string }
		}
	}
}

// allocations names what no other Service may have. A node port is allocated for all protocols at once.
func (s service) allocations() (names []string) {
	for _, ip := range append(s.Spec.ClusterIPs, s.Spec.ClusterIP) {
		if ip != "" && ip != "None" {
			names = append(names, fmt.Sprintf("cluster IP %q", ip))
		}
	}
	ports := []int{s.Spec.HealthCheckNodePort}
	for _, port := range s.Spec.Ports {
		ports = append(ports, port.NodePort)
	}
	for _, port := range ports {
		if port != 0 {
			names = append(names, fmt.Sprintf("node port %d", port))
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func (s *services) add(name string, value []byte) {
	var object service
	if !decode(value, &object) {
		s.unreadable++
		return
	}
	for _, allocation := range object.allocations() {
		s.allocations[allocation] = true
	}
	var addresses []string
	for _, ingress := range object.Status.LoadBalancer.Ingress {
		addresses = append(addresses, cmp.Or(ingress.IP, ingress.Hostname))
	}
	if addresses != nil {
		s.balancers = append(s.balancers, balancer{name, object.Metadata.UID, strings.Join(addresses, ", ")})
	}
}

// checkAddresses notes the allocations that other Services could still take.
func (s *services) checkAddresses(ctx context.Context, p present, found *findings) error {
	found.unreadable = s.unreadable
	if len(s.allocations) == 0 {
		return nil
	}
	unreserved := maps.Clone(s.allocations)
	err := p.each(ctx, servicesFolder, func(_ string, value []byte) {
		var other service
		if !decode(value, &other) {
			found.unreadable++
			return
		}
		for _, allocation := range other.allocations() {
			delete(unreserved, allocation)
		}
	})
	if err == nil && len(unreserved) > 0 {
		found.add("The API server takes up to three minutes to reserve the cluster IPs and node ports of restored Services again. Create no Service meanwhile.")
	}
	return err
}

// checkBalancers notes the load balancers of Services that were deleted, and not only changed.
func (s *services) checkBalancers(ctx context.Context, p present, found *findings) error {
	for _, b := range s.balancers {
		value, err := p.get(ctx, servicesFolder+b.name)
		if err != nil {
			return err
		}
		if now, _ := kube.Recognize(value); now.UID != b.uid || now.Deleting {
			found.add("The load balancer of the Service %q may have released its address %q, and may get another.", b.name, b.addresses)
		}
	}
	return nil
}
