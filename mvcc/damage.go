package mvcc

// DamageForTesting makes the counts or the recent versions, which no test can reach in memory, wrong at a key.
// variant selects the way. It reports false if the key has no such state.
func (s *Store) DamageForTesting(kind MismatchKind, key []byte, variant int) (damaged bool, err error) {
	s.damaged.Store(true)
	if kind == MismatchCounts {
		return s.counts.index.DamageForTesting(key, variant), nil
	}
	err = s.reader.withCursor(nil, nil, true, func(c *cursor) error {
		r, err := c.seekVersion(key, latestRevision, withValue)
		if cached, _ := s.recent.read(nil, key, latestRevision, withoutValue); !r.tombstone && cached.modRevision == r.modRevision {
			r.version.version++
			s.recent.put(Place{}, key, r.modRevision, r.sub, appendVersionValue(nil, &r.version, r.modRevision))
		}
		damaged = !r.tombstone && s.recent.contradicts(key, r.place(), c.row)
		return err
	})
	return damaged, err
}
