package mvcc

// recentIndex maps the hash of a key to the place of its entry in a shard. It is a table with
// linear probing, in which a lookup usually touches one cache line; one in a Go map touches three.
// Hashes with the same tag count as equal. The zero value is empty.
type recentIndex struct {
	// slots is empty, or has a power of two elements of which at most half are used.
	slots []recentSlot
	used  int
}

// recentSlot is free if its tag is 0.
type recentSlot struct{ tag, place uint32 }

// recentTag leaves out the bits that choose the shard.
func recentTag(hash uint64) uint32 { return max(uint32(hash/recentShards), 1) }

// probe returns the slot that has a tag, or else the free one where it belongs.
func (x *recentIndex) probe(tag uint32) uint32 {
	mask := uint32(len(x.slots) - 1)
	i := tag & mask
	for x.slots[i].tag != tag && x.slots[i].tag != 0 {
		i = (i + 1) & mask
	}
	return i
}

func (x *recentIndex) get(hash uint64) (place uint32, ok bool) {
	if x.used == 0 {
		return 0, false
	}
	s := x.slots[x.probe(recentTag(hash))]
	return s.place, s.tag != 0
}

func (x *recentIndex) set(hash uint64, place uint32) {
	if old := x.slots; 2*x.used >= len(old) {
		x.slots = make([]recentSlot, max(2*len(old), 8))
		for _, s := range old {
			if s.tag != 0 {
				x.slots[x.probe(s.tag)] = s
			}
		}
	}
	tag := recentTag(hash)
	s := &x.slots[x.probe(tag)]
	if s.tag == 0 {
		x.used++
	}
	*s = recentSlot{tag, place}
}

// remove takes out a hash that is present. Later slots whose probes pass the gap move into it.
func (x *recentIndex) remove(hash uint64) {
	mask, gap := uint32(len(x.slots)-1), x.probe(recentTag(hash))
	for i := (gap + 1) & mask; x.slots[i].tag != 0; i = (i + 1) & mask {
		if (i-x.slots[i].tag)&mask >= (i-gap)&mask {
			x.slots[gap], gap = x.slots[i], i
		}
	}
	x.slots[gap] = recentSlot{}
	x.used--
}
