package placement

// LeaseIDs returns the leases, by ID, as far as this node has applied the meta log.
func (s *Service) LeaseIDs() []int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.state.LeaseIDs()
}
