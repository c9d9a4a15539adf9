package backup

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

func holdingAll() RestoreOptions {
	opts := halves(true, true)
	opts.HoldsAll = func(*placementpb.Configuration) bool { return true }
	return opts
}

// randomHistory has puts with and without leases and large values, and deletes. Some revisions change a key twice.
func randomHistory(random *rand.Rand, revisions int64) (history []mvcc.Version) {
	heads := map[string]mvcc.Version{}
	for revision := int64(2); revision <= revisions; revision++ {
		for sub := range uint32(1 + random.IntN(8)) {
			key := fmt.Sprintf("k%04d", 100*random.IntN(20))
			head := heads[key]
			v := mvcc.Version{Key: []byte(key), Place: mvcc.Place{Revision: revision, Sub: sub}}
			if v.Tombstone = head.Number > 0 && random.IntN(4) == 0; !v.Tombstone {
				v.CreateRevision, v.Number = head.CreateRevision, head.Number+1
				v.Value, v.Lease = make([]byte, random.IntN(2*mvcc.LargeRowBytes)), random.Int64N(2)
			}
			if v.Number == 1 {
				v.CreateRevision = revision
			}
			heads[key] = v
			history = append(history, v)
		}
	}
	return history
}

func TestOnePassLoadsWhatASurveyAndASliceDo(t *testing.T) {
	const revisions = 60
	for seed := range uint64(12) {
		random := rand.New(rand.NewPCG(seed, 0))
		history := randomHistory(random, revisions)
		revision := revisions - random.Int64N(3)
		compacted := []int64{-1, 2 + random.Int64N(revision-2), revision}[seed%3]
		load := func(opts RestoreOptions, wantPasses int) (*Restore, []string) {
			passes := 0
			source := &Source{Revision: revision, Compacted: compacted, Leases: map[int64]int64{1: 60}, Auth: auth.New()}
			source.Each = func(visit func(*mvcc.Version) error) (err error) {
				passes++
				for i := 0; i < len(history) && err == nil; i++ {
					err = visit(&history[i])
				}
				return err
			}
			opts.RangeBytes, opts.BumpRevision = 50<<10, seed/9
			r, rows, err := loadRows(t, source, opts, 1<<30, nil)
			if err != nil || passes != wantPasses {
				t.Fatalf("seed %d: %d passes, want %d: %v", seed, passes, wantPasses, err)
			}
			return r, rows
		}
		plain, want := load(halves(true, true), 2)
		r, got := load(holdingAll(), 1)
		if !slices.Equal(got, want) {
			t.Errorf("seed %d: the engine has %d rows, which differ from the %d after a survey", seed, len(got), len(want))
		}
		if r.Fingerprint != plain.Fingerprint || !reflect.DeepEqual(r.Boundaries, plain.Boundaries) || !reflect.DeepEqual(r.Meta.Leases, plain.Meta.Leases) {
			t.Errorf("seed %d: the fingerprint, the boundaries or the leases differ", seed)
		}
	}
}

// The size of a source may be far too low, as that of compressed files is.
func TestWholeThatLacksAmpleSpaceIsSurveyed(t *testing.T) {
	const dataBytes = sharedKeys * sharedValueBytes
	passes := 0
	whole, want, err := loadShare(t, sharedSource(&passes), holdingAll(), 1<<30)
	if err != nil || passes != 1 {
		t.Fatalf("with ample space: %d passes: %v", passes, err)
	}
	for _, claimedBytes := range []int64{dataBytes, 1} {
		source := sharedSource(&passes)
		source.Bytes = claimedBytes
		if r, got, err := loadShare(t, source, holdingAll(), dataBytes*3/2); err != nil || r.Fingerprint != whole.Fingerprint || !slices.Equal(got, want) {
			t.Errorf("a source of %d bytes gives %d of %d rows: %v", claimedBytes, len(got), len(want), err)
		}
		if _, _, err := loadShare(t, source, holdingAll(), dataBytes/2); !errors.Is(err, scratch.ErrNoSpace) {
			t.Errorf("a source of %d bytes that does not fit: %v", claimedBytes, err)
		}
	}
}
