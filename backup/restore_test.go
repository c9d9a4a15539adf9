package backup

import (
	"bytes"
	"errors"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/backup/etcdfile"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/range/engine"
)

// versionList is a set of pinned versions in the engine's order.
type versionList []mvcc.Version

func (versionList) DiskBytes() int64 { return 0 }
func (versionList) Close() error     { return nil }

func (l versionList) Each(visit func(key, row []byte) error) error {
	for i := range l {
		if err := visit(l[i].AppendRow(nil, nil)); err != nil {
			return err
		}
	}
	return nil
}

// saveAndLoad takes versions through a snapshot into a new store, with one range per key.
func saveAndLoad(t *testing.T, versions versionList, compacted int64) (*Restore, *mvcc.Store, error) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	space := scratch.Space{Dir: t.TempDir()}
	source := PinnedSource(0, compacted, versions)
	source.Leases, source.Auth = map[int64]int64{}, auth.New()
	file, err := Save(t.Context(), source, space, func() {})
	must(err)
	defer file.Close()
	var content bytes.Buffer
	must(file.Send(&content))
	reader, err := etcdfile.ReadOptions{}.NewReader(bytes.NewReader(content.Bytes()), file.Size())
	must(err)
	r, err := NewRestore(t.Context(), reader, space, RestoreOptions{SkipHashCheck: true, RangeBytes: 1})
	if err != nil {
		return nil, nil, err
	}
	defer r.Close()
	fs := vfs.NewMem()
	e, err := engine.Open(engine.Standalone(engine.Config{FS: fs, Dir: "data", CacheBytes: 16 << 20, NewIDs: func() (uint64, uint64) { return 1, 1 }}))
	must(err)
	t.Cleanup(func() { must(e.Close()) })
	store, err := mvcc.Open(e.DB, mvcc.NoHost, mvcc.Options{RecentBytes: 1 << 20})
	must(err)
	if err := r.Load(t.Context(), fs, e, store); err != nil {
		return nil, nil, err
	}
	must(store.Close())
	store, err = mvcc.Open(e.DB, mvcc.NoHost, mvcc.Options{RecentBytes: 1 << 20})
	must(err)
	return r, store, nil
}

func TestLeaseThatEndedDuringASaveStillExpiresItsKeys(t *testing.T) {
	r, _, err := saveAndLoad(t, versionList{
		{Key: []byte("a"), Place: mvcc.Place{Revision: 3}, CreateRevision: 2, Number: 2, Lease: 7},
		{Key: []byte("a"), Place: mvcc.Place{Revision: 2}, CreateRevision: 2, Number: 1, Lease: 8},
	}, -1)
	if err != nil {
		t.Fatal(err)
	}
	if l := r.Meta.Leases; len(l) != 1 || l[0].ID != 7 || l[0].TTL != endedLeaseTTL || !slices.Equal(l[0].Ranges, []int{0}) {
		t.Errorf("leases: %+v", l)
	}
}

// FuzzLoad restores arbitrary histories of four keys. Each byte is one revision: a key, and a put, a
// delete, or a put that the file lacks. A history is either rejected, or counted as it is read.
func FuzzLoad(f *testing.F) {
	const put, remove, lose = 0, 4, 8
	f.Add(uint8(0), []byte{put, put + 1, put, remove, put, remove + 1})
	f.Add(uint8(5), []byte{put, put + 1, put, remove, put, remove + 1})
	f.Add(uint8(0), []byte{put, lose, put})
	f.Add(uint8(0), []byte{remove})
	f.Add(uint8(3), []byte{lose, put, put})
	f.Fuzz(func(t *testing.T, compacted uint8, history []byte) {
		var byKey [4]versionList
		var heads [4]mvcc.Version
		consistent := true
		for i, b := range history[:min(len(history), 100)] {
			head, op := &heads[b%4], b%12/4*4
			v := mvcc.Version{Key: []byte{'a' + b%4}, Place: mvcc.Place{Revision: int64(i + 2)}, Tombstone: op == remove}
			if !v.Tombstone {
				v.CreateRevision, v.Number = head.CreateRevision, head.Number+1
			}
			if v.Number == 1 {
				v.CreateRevision = v.Revision
			}
			consistent = consistent && op != lose && (op != remove || head.Number > 0)
			if *head = v; op != lose {
				byKey[b%4] = slices.Insert(byKey[b%4], 0, v)
			}
		}
		r, store, err := saveAndLoad(t, slices.Concat(byKey[:]...), int64(compacted))
		if err != nil {
			if consistent || !errors.Is(err, etcdfile.ErrDamaged) {
				t.Fatal(err)
			}
			return
		}
		for revision := max(int64(compacted), 1); revision <= r.Meta.Revision; revision++ {
			var live int64
			for _, versions := range byKey {
				if i := slices.IndexFunc(versions, func(v mvcc.Version) bool { return v.Revision <= revision }); i >= 0 && !versions[i].Tombstone {
					live++
				}
			}
			view, err := store.View(revision)
			if err != nil {
				t.Fatal(err)
			}
			counted, err := view.Count(nil, nil)
			if err = errors.Join(err, view.Close()); err != nil || counted != live {
				t.Fatalf("revision %d: counted %d of %d keys: %v", revision, counted, live, err)
			}
		}
	})
}
