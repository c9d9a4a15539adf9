package mvcc

// An entry of revision 0 without a row says that the engine has no version of its key, so that the
// creation of a key needs no iterator on the range's worker. Any version that is staged replaces it.
// It holds only for the newest state: an older view may see versions that were removed since, and
// takes the entry for that of an unknown key.

// isAbsent reports whether key is known to have no version.
func (c *recent) isAbsent(key []byte) bool {
	s, h := c.shard(key)
	s.mu.Lock()
	defer s.mu.Unlock()
	e, ok := s.find(h, key)
	return ok && e.rev == 0
}
