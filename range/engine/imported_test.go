package engine_test

import (
	"errors"
	"io"
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/hawser-kv/hawser/range/engine"
)

const importSource = "etcd revision 2, transaction 9, 6 pages\n"

// durableFiles returns a file system with the files, given by directory and name.
func durableFiles(t *testing.T, files map[[2]string]string) *vfs.MemFS {
	t.Helper()
	fs := vfs.NewCrashableMem()
	for name, content := range files {
		if err := fs.MkdirAll(name[0], 0o700); err != nil {
			t.Fatal(err)
		}
		f, err := fs.Create(fs.PathJoin(name[:]...), vfs.WriteCategoryUnspecified)
		if err != nil {
			t.Fatal(err)
		}
		_, err = f.Write([]byte(content))
		if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
			t.Fatal(err)
		}
	}
	return fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rand.New(rand.NewPCG(0, 0))})
}

func contentOf(fs vfs.FS, path string) string {
	f, err := fs.Open(path)
	if err != nil {
		return ""
	}
	defer f.Close()
	content, _ := io.ReadAll(f)
	return string(content)
}

func TestFinishImportContinuesAfterACrashAtAnyStep(t *testing.T) {
	for _, importedBefore := range []bool{false, true} {
		files := map[[2]string]string{{"/d", "IMPORTED"}: importSource, {"/d/member/snap", "db"}: "imported"}
		want := map[string]string{"/d/member/snap.imported/db": "imported", "/d/member/snap/db": ""}
		if importedBefore {
			files[[2]string{"/d/member/snap.imported", "db"}], want["/d/member/snap.imported.1/db"] = "older", "older"
		}
		mem := durableFiles(t, files)
		var crashes []*vfs.MemFS
		crash := func(errorfs.Op) error {
			for _, percent := range []int{0, 100} {
				crashes = append(crashes, mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: percent, RNG: rand.New(rand.NewPCG(0, 0))}))
			}
			return nil
		}
		if err := errors.Join(engine.FinishImport(errorfs.Wrap(mem, errorfs.InjectorFunc(crash)), "/d"), crash(errorfs.Op{})); err != nil {
			t.Fatal(err)
		}
		for step, fs := range crashes {
			// An earlier release compares the whole record with the database, if there is one.
			if record := contentOf(fs, "/d/IMPORTED"); contentOf(fs, "/d/member/snap/db") != "" && record != importSource {
				t.Fatalf("step %d: the database is in place, and the record is %q", step, record)
			}
			if err := engine.FinishImport(fs, "/d"); err != nil {
				t.Fatalf("step %d: %v", step, err)
			}
			for path, content := range want {
				if got := contentOf(fs, path); got != content {
					t.Fatalf("step %d: %s has %q, want %q", step, path, got, content)
				}
			}
			if info, err := fs.Stat("/d/member/snap"); err != nil || info.IsDir() {
				t.Fatalf("step %d: nothing stops etcd from making a new database: %v", step, err)
			}
			if got, err := engine.ReadImport(fs, "/d"); err != nil || !got.Finished || got.Source != importSource {
				t.Fatalf("step %d: %+v, %v", step, got, err)
			}
		}
	}
}

func TestFinishImportAfterEtcdsFilesWereDeleted(t *testing.T) {
	fs := durableFiles(t, map[[2]string]string{{"/d", "IMPORTED"}: importSource})
	if err := engine.FinishImport(fs, "/d"); err != nil {
		t.Fatal(err)
	}
	if got, err := engine.ReadImport(fs, "/d"); err != nil || !got.Finished {
		t.Errorf("%+v, %v", got, err)
	}
}
