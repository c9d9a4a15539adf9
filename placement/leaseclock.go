package placement

// TickLeases advances the lease clock by one tick. Call it only with
// sequencer.Config.SeparateLeaseTicks.
func (s *Service) TickLeases() {
	s.mu.Lock()
	s.mu.seq.TickLeases()
	s.readyLocked()
	s.unlockAndDeliver()
}
