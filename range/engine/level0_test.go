package engine

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

func numberedKey(n int) []byte { return []byte{'k', byte(n >> 8), byte(n)} }

// When several clients load ascending keys, each flush overlaps only the one before it. That adds a
// sublevel, but Pebble sees no backlog, so pressure would stay for good.
func TestAscendingLoadCausesNoPressure(t *testing.T) {
	e := openSmall(t, vfs.NewMem(), nil)
	s := &blobStore{Engine: e, t: t}
	defer s.close()
	tender := tender{e: e, release: func() {}}
	defer func() { tender.release() }()
	const flushes = 200
	for i := range flushes {
		s.must(e.DB.Set(numberedKey(2*i), nil, pebble.NoSync))
		s.must(e.DB.Set(numberedKey(2*i+3), nil, pebble.NoSync))
		s.must(e.Flush(t.Context()))
		tender.step(time.Now())
		if e.Pressure() > 0 {
			t.Fatalf("pressure %d after %d flushes\n%s", e.Pressure(), i+1, e.DB.Metrics())
		}
	}
	s.eventually("reads must merge too many sublevels", func() bool { return e.DB.Metrics().Levels[0].Sublevels < flushes/3 })
}

// Pressure ends only if Pebble compacts, so both must measure the same depth.
func TestLevel0DepthAgreesWithPebble(t *testing.T) {
	for seed := range uint64(10) {
		rng := rand.New(rand.NewPCG(seed, 0))
		// With this threshold, Pebble's fill factor is its depth.
		e := openSmall(t, vfs.NewMem(), func(o *pebble.Options) { o.DisableAutomaticCompactions, o.L0CompactionThreshold = true, 2 })
		s := &blobStore{Engine: e, t: t}
		for range 20 {
			first := rng.IntN(12)
			from, to := numberedKey(first), numberedKey(first+1+rng.IntN(3))
			if rng.IntN(2) == 0 {
				s.must(e.DB.DeleteRange(from, to, pebble.NoSync))
			} else {
				s.must(e.DB.Set(from, nil, pebble.NoSync))
				s.must(e.DB.Set(to, nil, pebble.NoSync))
			}
			s.must(e.Flush(t.Context()))
			depth, err := Level0Depth(e.DB)
			if want := e.DB.Metrics().Levels[0].FillFactor; err != nil || float64(depth) != want {
				t.Errorf("seed %d: depth %d, %v; Pebble has %v", seed, depth, err, want)
			}
		}
		s.close()
	}
}

func TestManyDisjointTablesEndPacing(t *testing.T) {
	e := openSmall(t, vfs.NewMem(), func(o *pebble.Options) { o.DisableAutomaticCompactions = true })
	s := &blobStore{Engine: e, t: t}
	defer s.close()
	for i := range maxPacedFiles + 1 {
		s.must(e.DB.Set(numberedKey(i), nil, pebble.NoSync))
		s.must(e.Flush(t.Context()))
		tables := e.DB.Metrics().Levels[0].TablesCount
		if _, behind := (*e.pace.behind.Load())(); behind != (tables > maxPacedFiles) {
			t.Fatalf("with %d SSTables, LSM compactions are behind: %t", tables, behind)
		}
	}
}
