package etcdfile

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"github.com/golang/snappy"

	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/mvcc"
)

// build returns the database of a state and some versions, and checks the size that was announced for it.
func build(t testing.TB, s *State, versions []mvcc.Version) []byte {
	t.Helper()
	b := NewBuilder(scratch.Space{Dir: t.TempDir()})
	defer b.Close()
	for i := range versions {
		if err := b.Add(&versions[i]); err != nil {
			t.Fatal(err)
		}
	}
	db, err := b.Finish(s, func(int) error { return nil })
	if err != nil {
		t.Fatal(err)
	}
	var content bytes.Buffer
	if err := db.Send(&content); err != nil || int64(content.Len()) != db.Size() {
		t.Fatalf("%d of %d bytes were sent: %v", content.Len(), db.Size(), err)
	}
	return content.Bytes()
}

func open(t testing.TB, content []byte) *Reader {
	t.Helper()
	r, err := ReadOptions{}.NewReader(bytes.NewReader(content), int64(len(content)))
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// mixedVersions returns versions in no order, which fill several runs of a sort. Some take several pages.
func mixedVersions(random *rand.Rand) (versions []mvcc.Version) {
	for _, i := range random.Perm(3000) {
		size := 1 + random.IntN([]int{50, 5000, 70_000}[i%5%3])
		versions = append(versions, mvcc.Version{
			Place: mvcc.Place{Revision: int64(2 + i/3), Sub: uint32(i % 3)}, Key: fmt.Append(nil, i), CreateRevision: int64(2 + i/3), Number: 1,
			Value: bytes.Repeat([]byte{byte(i)}, size), Lease: int64(i % 2),
		})
	}
	return versions
}

func TestPackedValuesGiveTheSameDatabaseAndAllAreReadBack(t *testing.T) {
	versions := mixedVersions(rand.New(rand.NewPCG(1, 2)))
	packed := slices.Clone(versions)
	for i := 0; i < len(packed); i += 2 {
		v := &packed[i]
		const padding = 1 << 14
		v.Value = slices.Concat([]byte{0x80, 0x80, 1}, make([]byte, padding), snappy.Encode(nil, v.Value))
		v.Packed = true
	}
	content := build(t, &State{}, versions)
	if !bytes.Equal(build(t, &State{}, packed), content) {
		t.Error("packed values give another database")
	}
	slices.SortFunc(versions, func(a, b mvcc.Version) int { return int(3*(a.Revision-b.Revision)) + int(a.Sub) - int(b.Sub) })
	err := open(t, content).Versions(func(v *mvcc.Version) error {
		if !reflect.DeepEqual(*v, versions[0]) {
			return fmt.Errorf("the version at %v differs", v.Place)
		}
		versions = versions[1:]
		return nil
	})
	if err != nil || len(versions) > 0 {
		t.Errorf("%d versions are missing: %v", len(versions), err)
	}
}

// The rehearsal must keep the same row of each place, since their sizes differ.
func TestOneVersionOfEachPlaceCounts(t *testing.T) {
	versions := slices.Concat(mixedVersions(rand.New(rand.NewPCG(1, 2))), mixedVersions(rand.New(rand.NewPCG(3, 4))))
	read := 0
	err := open(t, build(t, &State{}, versions)).Versions(func(*mvcc.Version) error {
		read++
		return nil
	})
	if err != nil || read != len(versions)/2 {
		t.Errorf("%d versions of %d places: %v", read, len(versions)/2, err)
	}
}
