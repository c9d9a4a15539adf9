package engine

import (
	"github.com/cockroachdb/pebble/v2"
)

const (
	// censusShare is the change of the SSTables' size, one part in so many, after which they are listed again.
	censusShare = 8
	// filterBitsPerRow is the size of mvcc's Bloom filters. The versions of a key share theirs.
	filterBitsPerRow = 10
)

// census is what the last list of all SSTables has shown. A terabyte has 16,000 of them, so they
// are listed only when the result may differ.
type census struct {
	// filterBytes bounds the Bloom filters of the versions.
	filterBytes int64
	// complete is set if all SSTables had their statistics, which Pebble loads in the background.
	complete bool
	// inline are those that hold large values themselves, by file number.
	inline map[uint64]bool

	// These were the engine's state then.
	ingests, tableBytes uint64
	compactions         int64
}

// outdated reports whether the SSTables must be listed again. Inline
// values come only from ingests, and from LSM compactions of others.
func (c census) outdated(m *pebble.Metrics) bool {
	size := m.Table.Local.LiveSize
	return !c.complete || m.Ingest.Count != c.ingests ||
		len(c.inline) > 0 && m.Compact.Count != c.compactions ||
		max(size, c.tableBytes)-min(size, c.tableBytes) > c.tableBytes/censusShare
}

// takeCensus sums up a list that was made after m.
func takeCensus(levels [][]pebble.SSTableInfo, m *pebble.Metrics) census {
	c := census{
		complete: m.Flush.NumInProgress == 0, // it may have begun before values were separated
		ingests:  m.Ingest.Count, tableBytes: m.Table.Local.LiveSize, compactions: m.Compact.Count, inline: map[uint64]bool{},
	}
	for _, level := range levels {
		for _, t := range level {
			if hasVersions(t) {
				c.filterBytes += int64(t.TableStats.NumEntries) * filterBitsPerRow / 8
				c.complete = c.complete && t.TableStats.NumEntries > 0
				if hasInlineValues(t) {
					c.inline[uint64(t.FileNum)] = true
				}
			}
		}
	}
	return c
}

// FiltersExceedCache reports whether the Bloom filters would take more than half of the cached
// blocks. It is false unless Tend runs. Safe for concurrent use.
func (e *Engine) FiltersExceedCache() bool { return e.filtersExceedCache.Load() }
