package mvcc

// An overwritten entry stays in its chunk until that is reused. The entry that superseded it links
// to it, so a watcher's prev_kv usually needs no engine iterator.
//
// A link is made only to the version that the effect names as its prior. No other version of the key
// lies between the two, so the linked one is the state at every revision in between.

// recentLink is the place of an entry, and the serial number of its chunk when the link was made.
// Serial numbers start at 1, so the zero link leads nowhere.
type recentLink struct{ place, serial uint32 }

// maxLinks bounds the work of a read that is far behind a hot key.
const maxLinks = 8

// put takes in a version that is staged. prior is the one that it supersedes, if that is known.
func (c *recent) put(prior Place, key []byte, rev int64, sub uint32, row []byte) {
	s, h := c.shard(key)
	s.mu.Lock()
	defer s.mu.Unlock()
	e := recentEntry{key: key, rev: rev, sub: sub, row: row}
	if rev <= c.known {
		e.row = nil
	} else if prior != (Place{}) {
		if old, ok := s.find(h, key); ok && prior == (Place{old.rev, old.sub}) {
			place, _ := s.index.get(h)
			e.prior = recentLink{place, s.serials[int(place)/s.chunkBytes]}
		}
	}
	s.put(h, e)
}

// findAt returns the entry that is the state of key at rev.
func (s *recentShard) findAt(h uint64, key []byte, rev int64) (recentEntry, bool) {
	e, ok := s.find(h, key)
	for links := 0; ok && e.rev > rev; links++ {
		if links == maxLinks || e.prior.serial == 0 || s.serials[int(e.prior.place)/s.chunkBytes] != e.prior.serial {
			return recentEntry{}, false
		}
		e = s.entry(e.prior.place)
	}
	return e, ok
}
