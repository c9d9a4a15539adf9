package backup

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

func configured(boundaries []string, rulePrefixes ...string) *placementpb.Configuration {
	c := &placementpb.Configuration{Settings: &placementpb.Settings{Rules: &placementpb.Rules{}}}
	for _, key := range boundaries {
		c.Boundaries = append(c.Boundaries, []byte(key))
	}
	for i, prefix := range rulePrefixes {
		c.Settings.Rules.Rules = append(c.Settings.Rules.Rules, &placementpb.Rule{Name: fmt.Sprint("r", i), Prefix: []byte(prefix), Replicas: 3})
	}
	return c
}

// cut restores the keys b, d and f, each with the lease of its first byte, on a member without replicas.
func cut(t *testing.T, c *placementpb.Configuration, rangeBytes int64) *Restore {
	t.Helper()
	var versions versionList
	leases := map[int64]int64{}
	for _, key := range []byte("bdf") {
		versions = append(versions, mvcc.Version{Key: []byte{key}, Place: mvcc.Place{Revision: 2, Sub: uint32(key)}, CreateRevision: 2, Number: 1, Lease: int64(key)})
		leases[int64(key)] = 60
	}
	source := PinnedSource(2, 2, versions)
	source.Leases, source.Auth, source.Configuration = leases, auth.New(), c
	r, err := NewSourceRestore(t.Context(), source, scratch.Space{Dir: t.TempDir()}, RestoreOptions{RangeBytes: rangeBytes})
	if err == nil {
		err = r.Load(t.Context(), nil, nil, nil)
	}
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func TestRestoreCutsAtManualBoundariesAndAtThoseOfRules(t *testing.T) {
	for name, c := range map[string]struct {
		configuration *placementpb.Configuration
		rangeBytes    int64
		// ranges has the starts of all but the first, with ! after a manual one. leased has the range of each key.
		ranges string
		leased []int
	}{
		"no configuration":    {nil, 1, "d f ", []int{0, 1, 2}},
		"around all keys":     {configured([]string{"a", "c", "c2", "z"}), 0, "a! c! c2! z! ", []int{1, 3, 3}},
		"where the size cuts": {configured([]string{"b", "d"}), 1, "b! d! f ", []int{1, 2, 3}},
		"a rule":              {configured(nil, "d"), 0, "d e ", []int{0, 1, 2}},
		"both at one key":     {configured([]string{"e"}, "d", "e"), 0, "d e! f ", []int{0, 1, 3}},
	} {
		r, ranges := cut(t, c.configuration, c.rangeBytes), ""
		for _, key := range r.Boundaries {
			ranges += string(key) + map[bool]string{true: "! ", false: " "}[r.IsManual(key)]
		}
		var leased []int
		for _, l := range r.Meta.Leases {
			leased = append(leased, l.Ranges...)
		}
		if ranges != c.ranges || !slices.Equal(leased, c.leased) {
			t.Errorf("%s: boundaries %q, and the leases are in the ranges %v", name, ranges, leased)
		}
	}
}

func TestRestoreKeepsManyBoundaries(t *testing.T) {
	keys := make([]string, 100_000)
	for i := range keys {
		keys[i] = fmt.Sprintf("c%06d", i)
	}
	r := cut(t, configured(keys), 0)
	if last := r.Meta.Leases[2].Ranges; len(r.Boundaries) != len(keys) || !slices.Equal(last, []int{len(keys)}) {
		t.Errorf("%d boundaries, and the last key is in range %v", len(r.Boundaries), last)
	}
}

// Release 0.9.0 keeps the boundaries as an unknown field, so it hashes the same configuration, but makes other ranges.
func TestRestoreWithBoundariesIsAnotherClusterThanThatOfRelease090(t *testing.T) {
	known, unknown := &placementpb.Configuration{Boundaries: [][]byte{[]byte("c")}}, &placementpb.Configuration{}
	encoded, err := proto.Marshal(known)
	if err != nil {
		t.Fatal(err)
	}
	unknown.ProtoReflect().SetUnknown(encoded)
	if cut(t, known, 0).Fingerprint == cut(t, unknown, 0).Fingerprint {
		t.Error("the fingerprints are equal")
	}
}

func TestInvalidPlacementIsRefused(t *testing.T) {
	for name, c := range map[string]*placementpb.Configuration{
		"an empty boundary":       configured([]string{""}),
		"a boundary twice":        configured([]string{"a", "a"}),
		"descending boundaries":   configured([]string{"b", "a"}),
		"descending rules":        configured(nil, "b", "a"),
		"a rule without a prefix": configured(nil, ""),
	} {
		if checkPlacement(c) == nil {
			t.Errorf("%s is accepted", name)
		}
	}
	if err := errors.Join(checkPlacement(nil), checkPlacement(configured([]string{"a", "b"}, "a", "ab"))); err != nil {
		t.Error(err)
	}
}
