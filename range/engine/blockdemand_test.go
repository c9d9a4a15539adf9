package engine

import (
	"math"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestDemandGrowsOnlyForCostlyMisses(t *testing.T) {
	const enough, manyMisses, limit = minDiskBytesPerSecond, 10_000, 100 * mib
	for name, c := range map[string]struct {
		diskBytes, misses, pointReads int64
		// Every pauseEvery-th second has no disk reads.
		pauseEvery int
		full       bool
		want       int64
	}{
		"many gets":                {misses: manyMisses, pointReads: manyMisses, full: true, want: limit},
		"few gets beside a scan":   {misses: manyMisses, pointReads: minPointMissesPerSecond - 1, full: true},
		"gets that hit":            {misses: minPointMissesPerSecond - 1, pointReads: manyMisses, full: true},
		"gets with free space":     {misses: manyMisses, pointReads: manyMisses},
		"a scan of the page cache": {diskBytes: 0, misses: manyMisses, full: true},
		"just below the threshold": {diskBytes: enough - 1, misses: manyMisses, full: true},
		"at the threshold":         {diskBytes: enough, misses: manyMisses, full: true, want: (20 - minStreak + 1) * growthPerDiskByte * enough},
		"far above it":             {diskBytes: 50 * enough, misses: manyMisses, full: true, want: limit},
		"bursts":                   {diskBytes: 50 * enough, misses: manyMisses, full: true, pauseEvery: minStreak},
		"reads of other files":     {diskBytes: 50 * enough, misses: 1, full: true},
		"a cache with free space":  {diskBytes: 50 * enough, misses: manyMisses},
	} {
		var d blockDemand
		r := cacheReading{at: time.Unix(1, 0), misses: 1 << 30, diskBytes: 1 << 40, full: c.full}
		d.observe(r, limit)
		for second := 1; second <= 20; second++ {
			r.at = r.at.Add(time.Second)
			r.misses += c.misses
			r.pointReads += c.pointReads
			if c.pauseEvery == 0 || second%c.pauseEvery != 0 {
				r.diskBytes += c.diskBytes
			}
			d.observe(r, limit)
		}
		if d.bytes != c.want {
			t.Errorf("%s: the demand is %d, want %d", name, d.bytes, c.want)
		}
	}
}

// tendedStore is an engine with automatic sizes, which a test tends on a clock of its own.
type tendedStore struct {
	*blobStore
	tender tender
	now    time.Time
}

func openTended(t *testing.T, diskReadBytes func() (int64, bool)) *tendedStore {
	cfg := Standalone(Config{
		FS: vfs.NewMem(), Dir: "data", NewIDs: func() (uint64, uint64) { return 7, 9 }, MemoryLimit: math.MaxInt64,
	})
	if diskReadBytes != nil {
		cfg.DiskReadBytes = diskReadBytes
	}
	e, err := Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	s := &tendedStore{blobStore: &blobStore{Engine: e, t: t}, tender: tender{e: e, release: func() {}}, now: time.Unix(1, 0)}
	hurried := e.Hurry()
	t.Cleanup(func() {
		s.tender.release()
		hurried()
		s.close()
	})
	return s
}

func (s *tendedStore) after(d time.Duration) {
	s.now = s.now.Add(d)
	s.tender.step(s.now)
}

// fill stores so many bytes in SSTables.
func (s *tendedStore) fill(bytes int) {
	for i := range bytes / maxMissBytes {
		s.must(s.DB.Set(userKey(i), make([]byte, maxMissBytes), pebble.NoSync))
	}
	s.must(s.ReleaseMemTables(s.t.Context()))
}

// cachedAfterReads reads all rows once a second, and returns the size of the cached blocks.
func (s *tendedStore) cachedAfterReads(seconds int) int64 {
	for range seconds {
		s.after(time.Second)
		_, err := s.rowBytes(userKey(0), nil)
		s.must(err)
	}
	return s.cache.Size()
}

func TestTheCacheFollowsTheDisk(t *testing.T) {
	const stored, small = 2 * minBlockBytes, minBlockBytes + 2*withholdStep
	var perSecond, total int64
	s := openTended(t, func() (int64, bool) {
		total += perSecond
		return total, true
	})
	s.fill(stored)
	if cached := s.cachedAfterReads(2 * minStreak); cached > small {
		t.Errorf("%d bytes are cached although no miss reaches the disk", cached)
	}
	perSecond = stored / 4
	if cached := s.cachedAfterReads(2 * minStreak); cached < stored {
		t.Errorf("only %d bytes are cached although misses reach the disk", cached)
	}
	if s.tender.demand.bytes > 2*stored {
		t.Errorf("the demand has grown to %d, beyond what is read", s.tender.demand.bytes)
	}
	perSecond = 0
	if cached := s.cachedAfterReads(minStreak); cached < stored {
		t.Errorf("only %d bytes are cached soon after the disk reads have ended", cached)
	}
	for range 5 * decayParts {
		s.after(time.Second)
	}
	if cached := s.cache.Size(); cached > small {
		t.Errorf("%d bytes are cached long after the disk reads have ended", cached)
	}
}

func TestEveryMissCountsIfDiskReadsAreUnknown(t *testing.T) {
	const stored = 2 * minBlockBytes
	s := openTended(t, func() (int64, bool) { return 0, false })
	s.fill(stored)
	if cached := s.cachedAfterReads(2 * minStreak); cached < stored {
		t.Errorf("only %d bytes are cached", cached)
	}
}

func TestMemTablesOfABulkLoadAreReleasedWhenItIsOver(t *testing.T) {
	s := openTended(t, nil)
	// fillLog makes the WAL due for an early flush at once, and lets the tender find it at an age.
	fillLog := func(ages ...time.Duration) (released bool) {
		s.after(0)
		s.logs.flushAt.Store(1)
		s.must(s.DB.Set(userKey(0), nil, pebble.Sync))
		for _, age := range ages {
			s.tender.storeBytes = tinyStoreBytes + 1
			released = s.tender.step(s.now.Add(age))
		}
		s.now = s.now.Add(ages[len(ages)-1])
		s.must(s.Flush(t.Context()))
		return released
	}
	for i, c := range []struct {
		ages []time.Duration
		want bool
	}{
		{ages: []time.Duration{calmLogAge}},
		{ages: []time.Duration{minLogAge / 2, minLogAge}},
		{ages: []time.Duration{calmLogAge - 1}},
		{ages: []time.Duration{calmLogAge}, want: true},
		{ages: []time.Duration{calmLogAge}},
	} {
		if got := fillLog(c.ages...); got != c.want {
			t.Errorf("WAL %d, found full at %v: release is %t", i, c.ages, got)
		}
	}
}
