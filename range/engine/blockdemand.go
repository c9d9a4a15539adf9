package engine

import "time"

const (
	// minDiskBytesPerSecond is some hundred blocks. Fewer disk reads delay too few requests to be worth memory.
	minDiskBytesPerSecond = 1 << 20
	// minStreak is how many surveys in a row must find that much. A burst is usually a list or an LSM
	// compaction of cold data, which no cache would have held.
	minStreak = 5
	// minPointMissesPerSecond cost a few percent of a core, to copy their blocks from the page cache and decompress them.
	minPointMissesPerSecond = 2000
	// maxMissBytes is the size of a data block, and so about the most that a miss reads.
	maxMissBytes = 16 << 10
	// growthPerDiskByte allows for compression: blocks are cached uncompressed.
	growthPerDiskByte = 2
	// Without costly misses, the growth is given back at one part in decayParts a survey, which halves
	// it in about three minutes.
	decayParts = 256
)

// blockDemand is how far the block cache has grown beyond its floor. It grows where that saves reads from the
// disk, or the CPU of reads of single keys. A scan that the page cache serves earns no memory.
type blockDemand struct {
	bytes int64
	last  cacheReading
	// streak counts the latest surveys in a row whose misses reached the disk.
	streak int
}

// cacheReading is the state of the block cache at a survey.
type cacheReading struct {
	at time.Time
	// misses and diskBytes count from the start. diskBytes is what the whole process has read past the page cache.
	misses, diskBytes int64
	// pointReads counts the SSTables that reads of single keys have searched.
	pointReads int64
	// full says that more space would be used.
	full bool
}

// observe grows the demand of a full cache, up to limit, by what its costly misses have read since the last survey.
// Without such misses, the demand decays.
func (d *blockDemand) observe(now cacheReading, limit int64) {
	before := d.last
	d.last = now
	if before.at.IsZero() {
		return
	}
	seconds, misses := now.at.Sub(before.at).Seconds(), now.misses-before.misses
	read := min(now.diskBytes-before.diskBytes, misses*maxMissBytes)
	if float64(read) < minDiskBytesPerSecond*seconds {
		d.streak = 0
	} else {
		d.streak++
	}
	var growth int64
	if d.streak >= minStreak {
		growth = growthPerDiskByte * read
	}
	pointMisses := min(misses, now.pointReads-before.pointReads)
	if float64(pointMisses) >= minPointMissesPerSecond*seconds {
		growth = max(growth, pointMisses*maxMissBytes)
	}
	switch {
	case growth == 0 && d.streak == 0:
		d.bytes -= (d.bytes + decayParts - 1) / decayParts
	case now.full:
		d.bytes = min(d.bytes+growth, limit)
	}
}
