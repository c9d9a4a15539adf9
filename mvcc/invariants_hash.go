package mvcc

import (
	"hash/crc32"
	"maps"
	"slices"

	"github.com/hawser-kv/hawser/internal/invariants"
)

// plainHash keeps all versions that a Hasher is given, in whichever walk. Only the invariants build fills it.
type plainHash struct {
	versions map[Place]HashEntry
	live     bool
	// abandoned is set if the versions are too many, or if two have one place and thus no order.
	abandoned bool
}

func (p *plainHash) add(e HashEntry) {
	p.live = p.live || e.Live
	old, repeated := p.versions[e.place()]
	if p.abandoned || len(p.versions) == plainAllowance || repeated && old != e {
		*p = plainHash{abandoned: true}
		return
	}
	if p.versions == nil {
		p.versions = map[Place]HashEntry{}
	}
	p.versions[e.place()] = e
}

// verifySum compares the sum after the last walk with that of all versions, sorted at once.
func (h *Hasher) verifySum(again *bool) {
	if *again || h.plain.abandoned {
		return
	}
	want := crc32.Checksum([]byte(hashName), castagnoli)
	for _, at := range slices.SortedFunc(maps.Keys(h.plain.versions), Place.compare) {
		if e := h.plain.versions[at]; !e.OnlyIfEmpty || !h.plain.live {
			want = crcMultiply(crcShift(e.Len), want) ^ e.CRC
		}
	}
	if h.crc != want {
		invariants.Failf("hash: %d walks give %08x; one sort of the %d versions gives %08x", h.walks, h.crc, len(h.plain.versions), want)
	}
}
