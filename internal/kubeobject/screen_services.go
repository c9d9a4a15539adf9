package kubeobject

import (
	"context"
	"fmt"
)

// allocationsOf returns those of a stored Service, or none if it cannot be read.
func allocationsOf(value []byte) []string {
	var s service
	if !decode(value, &s) {
		return nil
	}
	return s.allocations()
}

// checkAllocations finds the Services that would get the traffic of another. It reserves the allocations of the rest.
func (s *Screen) checkAllocations(ctx context.Context, c *candidate) (string, error) {
	if len(c.allocations) == 0 {
		return "", nil
	}
	if err := s.readHolders(ctx); err != nil {
		return "", err
	}
	own := c.address.Namespace + "/" + c.address.Name
	for _, allocation := range c.allocations {
		if holder, taken := s.holders[allocation]; taken && holder != own {
			return fmt.Sprintf("The %s has been given to the Service %q. Create the deleted one again; `hawser history --values` shows it.", allocation, holder), nil
		}
	}
	for _, allocation := range c.allocations {
		s.holders[allocation] = own
	}
	return "", nil
}

// readHolders reads the allocations of the live Services, once.
func (s *Screen) readHolders(ctx context.Context) error {
	if s.holders != nil {
		return nil
	}
	s.holders = map[string]string{}
	return ignoreDenial(s.present.each(ctx, servicesFolder, func(name string, value []byte) {
		for _, allocation := range allocationsOf(value) {
			s.holders[allocation] = name
		}
	}))
}
