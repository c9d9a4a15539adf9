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

// putOver is put for a version that supersedes prior.
func (c *recent) putOver(prior Place, key []byte, rev int64, sub uint32, row []byte) {
	if prior == (Place{}) || rev <= c.known {
		c.put(key, rev, sub, row)
		return
	}
	s, h := c.shard(key)
	s.mu.Lock()
	defer s.mu.Unlock()
	var link recentLink
	if e, ok := s.find(h, key); ok && prior == (Place{e.rev, e.sub}) {
		place, _ := s.index.get(h)
		link = recentLink{place, s.serials[int(place)/s.chunkBytes]}
	}
	s.put(h, key, rev, sub, row, false, link)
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
