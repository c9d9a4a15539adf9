package engine

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/internal/capacity/diskspace"
	"github.com/hawser-kv/hawser/mvcc"
)

const testValueBytes = 4 << 10

// blobStore is an engine with large versions, and a model of them.
type blobStore struct {
	// manualCompactions turns automatic LSM compactions off at the next open.
	manualCompactions bool

	*Engine
	t      *testing.T
	fs     *vfs.MemFS
	random *rand.ChaCha8
	rev    int64
	// rows has the engine key and value of the newest version of each key.
	rows map[int][2][]byte
}

func newBlobStore(t *testing.T, clusterVersion uint32) *blobStore {
	s := &blobStore{t: t, fs: vfs.NewMem(), random: rand.NewChaCha8([32]byte{1}), rows: make(map[int][2][]byte)}
	s.must(s.open(clusterVersion))
	t.Cleanup(func() {
		if s.Engine != nil {
			s.close()
		}
	})
	return s
}

func (s *blobStore) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *blobStore) open(clusterVersion uint32) (err error) {
	s.Engine, err = Open(Standalone(Config{
		FS: s.fs, Dir: "data", NewIDs: func() (uint64, uint64) { return 7, 9 }, ClusterVersion: clusterVersion, MemTableBytes: 1 << 20,
		Tune: func(o *pebble.Options) { o.DisableAutomaticCompactions = s.manualCompactions },
	}))
	if err == nil {
		s.Hurry()
	}
	return err
}

func (s *blobStore) close() {
	s.must(s.Close())
	s.Engine = nil
}

func userKey(i int) []byte { return fmt.Appendf(nil, "key%05d", i) }

// version makes the next version of a key. Half of its value is random.
func (s *blobStore) version(i int) (key, row []byte) {
	s.rev++
	v := mvcc.Version{Key: userKey(i), Value: make([]byte, testValueBytes), CreateRevision: 1, Number: s.rev}
	v.Revision = s.rev
	_, _ = s.random.Read(v.Value[:testValueBytes/2])
	key, row = v.AppendRow(nil, nil)
	s.rows[i] = [2][]byte{key, row}
	return key, row
}

func (s *blobStore) remove(i int) {
	if old, ok := s.rows[i]; ok {
		s.must(s.DB.Delete(old[0], pebble.NoSync))
		delete(s.rows, i)
	}
}

// put writes a version and removes the one before, as a compaction of the keyspace would.
func (s *blobStore) put(i int) {
	s.remove(i)
	key, row := s.version(i)
	s.must(s.DB.Set(key, row, pebble.NoSync))
}

func (s *blobStore) fill(n int) {
	for _, i := range rand.New(s.random).Perm(n) {
		s.put(i)
	}
	s.must(s.Flush(s.t.Context()))
}

func (s *blobStore) excise(from, to int) {
	lower, upper := mvcc.VersionSpan(userKey(from), userKey(to))
	s.must(s.DB.Excise(s.t.Context(), pebble.KeyRange{Start: lower, End: upper}))
	maps.DeleteFunc(s.rows, func(i int, _ [2][]byte) bool { return from <= i && i < to })
}

func (s *blobStore) read(i int) error {
	value, closer, err := s.DB.Get(s.rows[i][0])
	if err != nil {
		return err
	}
	same := bytes.Equal(value, s.rows[i][1])
	// Get reports an unreadable blob file only here.
	if err := closer.Close(); err != nil {
		return err
	}
	if !same {
		s.t.Errorf("key %d has another value", i)
	}
	return nil
}

func (s *blobStore) verify() {
	s.t.Helper()
	for i := range s.rows {
		s.must(s.read(i))
	}
}

func (s *blobStore) eventually(what string, holds func() bool) {
	s.t.Helper()
	for end := time.Now().Add(20 * time.Second); !holds(); runtime.Gosched() {
		if time.Now().After(end) {
			s.t.Fatalf("%s: %+v\n%s", what, s.Size(), s.DB.Metrics())
		}
	}
}

// compressed is about what the rows of the model take on disk.
func (s *blobStore) compressed() int64 { return int64(len(s.rows)) * testValueBytes / 2 }

func (s *blobStore) wantCompact() {
	s.t.Helper()
	s.eventually("the files are larger than the data", func() bool {
		return sum(fileSizes(s.t, s.fs, ".blob"))+sum(fileSizes(s.t, s.fs, ".sst")) < s.compressed()*13/10+32<<10
	})
}

func (s *blobStore) blobFiles() (paths []string) {
	names, err := s.fs.List("data/engine")
	s.must(err)
	for _, name := range slices.Sorted(slices.Values(names)) {
		if isBlob(name) {
			paths = append(paths, "data/engine/"+name)
		}
	}
	return paths
}

func (s *blobStore) edit(path string, change func([]byte) []byte) {
	f, err := s.fs.Open(path)
	s.must(err)
	content, err := io.ReadAll(f)
	s.must(errors.Join(err, f.Close()))
	f, err = s.fs.Create(path, vfs.WriteCategoryUnspecified)
	s.must(err)
	_, err = f.Write(change(content))
	s.must(errors.Join(err, f.Close()))
}

func TestValuesAreSeparatedOnlyFromClusterVersion2(t *testing.T) {
	s := newBlobStore(t, 1)
	s.fill(300)
	s.must(s.Defragment(t.Context()))
	if files := s.blobFiles(); len(files) > 0 {
		t.Fatalf("blob files at cluster version 1: %v", files)
	}
	s.must(s.RaiseClusterVersion(2))
	s.put(1)
	s.must(s.Flush(t.Context()))
	if len(s.blobFiles()) == 0 {
		t.Fatal("no blob file at cluster version 2")
	}
	s.close()
	s.must(s.open(0))
	s.verify()
}

func TestIngestedValuesAreSeparatedByTheirFirstLSMCompaction(t *testing.T) {
	s := newBlobStore(t, 2)
	f, err := s.fs.Create("ingest.sst", vfs.WriteCategoryUnspecified)
	s.must(err)
	opts := s.Options.Clone()
	opts.EnsureDefaults()
	w := sstable.NewWriter(objstorageprovider.NewFileWritable(f), opts.MakeWriterOptions(6, s.DB.TableFormat()))
	for i := range 300 {
		s.must(w.Set(s.version(i)))
	}
	s.must(w.Close())
	tender := tender{e: s.Engine}
	tender.survey(s.DB.Metrics())
	s.must(s.DB.Ingest(t.Context(), []string{"ingest.sst"}))
	s.eventually("the ingested table is not noticed", func() bool {
		tender.survey(s.DB.Metrics())
		return len(tender.census.inline) > 0
	})
	s.put(100)
	s.must(s.Defragment(t.Context()))
	if m := s.DB.Metrics(); m.BlobFiles.ReferencedValueSize < 300*testValueBytes {
		t.Errorf("%d bytes are in blob files", m.BlobFiles.ReferencedValueSize)
	}
	s.verify()
}

func TestSizesIncludeBlobFiles(t *testing.T) {
	s := newBlobStore(t, 2)
	s.fill(1000)
	for i := range 500 {
		s.remove(2 * i)
	}
	s.must(s.Defragment(t.Context()))
	near := func(got, want int64) bool { return want*8/10 < got && got < want*13/10 }
	for _, when := range []string{"before", "after"} {
		s.wantCompact()
		s.eventually("sizes "+when+" a restart", func() bool {
			size, files := s.Size(), sum(fileSizes(t, s.fs, ""))
			return near(size.Total, files) && near(size.InUse, s.compressed()) && near(s.Uncompressed().InUse, 2*s.compressed())
		})
		span, err := s.DB.EstimateDiskUsage(mvcc.VersionSpan(userKey(0), nil))
		if s.must(err); !near(int64(span), s.compressed()) {
			t.Errorf("%s a restart the span has an estimated %d of %d bytes", when, span, s.compressed())
		}
		s.close()
		s.must(s.open(0))
	}
	s.verify()
}

func TestTrimFreesExcisedValues(t *testing.T) {
	s := newBlobStore(t, 2)
	s.fill(2000)
	s.must(s.DB.Compact(t.Context(), []byte{0}, []byte{0xff}, false))
	r := NewReclaimer(quotaPart<<20, diskspace.Reserve)
	if r.WantsTrim(s.Size()) {
		t.Error("a trim is wanted before the excise")
	}
	s.excise(200, 1800)
	before := s.Size()
	if !r.WantsTrim(before) {
		t.Fatalf("no trim is wanted at %+v", before)
	}
	s.must(s.Trim(t.Context()))
	s.wantCompact()
	if r.Trimmed(before, s.Size()); r.WantsTrim(s.Size()) {
		t.Error("another trim is wanted")
	}
	s.verify()
}

// Rewritten blob files remap their blocks, and are rewritten again.
func TestBlobFileRewritesKeepEveryValue(t *testing.T) {
	s := newBlobStore(t, 2)
	s.fill(400)
	random := rand.New(s.random)
	for round := range 12 {
		for range 120 {
			s.put(random.IntN(400))
		}
		if from := random.IntN(380); round%3 == 1 {
			s.excise(from, from+20)
		}
		s.must(s.Defragment(t.Context()))
		s.verify()
	}
	if n := s.DB.Metrics().Compact.BlobFileRewriteCount; n < 12 {
		t.Errorf("only %d rewrites", n)
	}
	s.wantCompact()
}

func TestCorruptBlobFilesAreErrors(t *testing.T) {
	flip := func(at func(size int) int) func([]byte) []byte {
		return func(b []byte) []byte { b[at(len(b))] ^= 1; return b }
	}
	for name, change := range map[string]func([]byte) []byte{
		"value":  flip(func(size int) int { return size / 2 }),
		"index":  flip(func(size int) int { return size - blobFooterBytes - 8 }),
		"footer": flip(func(size int) int { return size - 20 }),
	} {
		t.Run(name, func(t *testing.T) {
			s := newBlobStore(t, 2)
			for i := range 40 {
				s.put(i)
			}
			s.must(s.Flush(t.Context()))
			s.close()
			files := s.blobFiles()
			s.edit(files[0], change)
			s.must(s.open(0))
			var lost []int
			for i := range s.rows {
				if err := s.read(i); IsDamage(err) {
					lost = append(lost, i)
				} else {
					s.must(err)
				}
			}
			if len(lost) == 0 || name == "value" && len(lost) > 2 {
				t.Fatalf("keys %v are corrupt", lost)
			}
			// A rewrite of the file fails, and is not repeated without end.
			s.remove(0)
			if err := s.Defragment(t.Context()); !IsDamage(err) {
				t.Fatalf("defragment: %v", err)
			}
			if got, n := s.blobFiles(), s.DB.Metrics().Compact.BlobFileRewriteCount; !slices.Contains(got, files[0]) || n > 2 {
				t.Errorf("%d rewrites left %v", n, got)
			}
			// The file goes once its corrupt values are replaced.
			for _, i := range lost {
				s.put(i)
			}
			s.must(s.Defragment(t.Context()))
			s.verify()
			s.eventually("the corrupt file stays", func() bool { return !slices.Contains(s.blobFiles(), files[0]) })
		})
	}
}

func TestMissingBlobFileIsRefused(t *testing.T) {
	s := newBlobStore(t, 2)
	s.fill(20)
	s.close()
	path := s.blobFiles()[0]
	s.edit(path, func(b []byte) []byte { return b[:len(b)-1] })
	if err := s.open(0); !errors.Is(err, ErrDamaged) {
		t.Errorf("truncated: %v", err)
	}
	s.must(s.fs.Remove(path))
	if err := s.open(0); !errors.Is(err, ErrDamaged) {
		t.Errorf("missing: %v", err)
	}
}
