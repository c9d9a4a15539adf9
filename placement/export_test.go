package placement

// Resume takes a HandOver back, so that a test can go on with the same node.
func (s *Service) Resume() {
	s.mu.Lock()
	s.mu.leaving = false
	s.mu.seq.Resume()
	s.readyLocked()
	s.mu.wanted = true // an election may have been won meanwhile
	s.unlockAndDeliver()
}
