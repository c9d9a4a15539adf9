package engine

import "time"

const (
	// minDiskBytesPerSecond is some hundred blocks. Fewer disk reads delay too few requests to be worth memory.
	minDiskBytesPerSecond = 1 << 20
	// minStreak is how many surveys in a row must find that much. A burst is usually a list or an LSM
	// compaction of cold data, which no cache would have held.
	minStreak = 5
	// maxMissBytes is the size of a data block, and so about the most that a miss reads.
	maxMissBytes = 16 << 10
	// growthPerDiskByte allows for compression: blocks are cached uncompressed.
	growthPerDiskByte = 2
	// Without disk reads, the growth is given back at one part in decayParts a survey, which halves
	// it in about three minutes.
	decayParts = 256
)

// blockDemand is how far the block cache has grown beyond its floor. A miss that the operating
// system's page cache serves costs only microseconds, so it earns no memory.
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
	// full says that more space would be used.
	full bool
}

// observe grows the demand, up to limit, while the misses of a full cache keep reaching the disk, by
// what they have read since the last survey. Otherwise the demand decays.
func (d *blockDemand) observe(now cacheReading, limit int64) {
	before := d.last
	d.last = now
	if before.at.IsZero() {
		return
	}
	read := min(now.diskBytes-before.diskBytes, (now.misses-before.misses)*maxMissBytes)
	if float64(read) < minDiskBytesPerSecond*now.at.Sub(before.at).Seconds() {
		d.streak = 0
		d.bytes -= (d.bytes + decayParts - 1) / decayParts
		return
	}
	d.streak++
	if d.streak >= minStreak && now.full {
		d.bytes = min(d.bytes+growthPerDiskByte*read, limit)
	}
}
