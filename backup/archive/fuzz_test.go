package archive

import (
	"bytes"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/hawser-kv/hawser/internal/durable"
)

// readFuzzed reads a directory, which may be rejected only for its content.
func readFuzzed(t *testing.T, dir string) error {
	_, _, err := read(dir, Selector{})
	if err != nil && !errors.Is(err, ErrDamaged) && !durable.IsNewer(err) {
		t.Fatal(err)
	}
	return err
}

func FuzzFile(f *testing.F) {
	seeds, err := filepath.Glob(filepath.Join("testdata", "format1", "*"+suffix))
	check(f, err)
	intact, err := os.ReadFile(seeds[0])
	check(f, err)
	f.Add(intact)
	f.Add(intact[:preambleBytes])
	dir := f.TempDir()
	f.Fuzz(func(t *testing.T, content []byte) {
		overwrite(t, filepath.Join(dir, filepath.Base(seeds[0])), content)
		if accepted := readFuzzed(t, dir) == nil; accepted != bytes.Equal(content, intact) {
			t.Fatalf("accepted: %v", accepted)
		}
	})
}

// FuzzPayloads gives every block valid checksums, so that the decoders behind them are reached.
func FuzzPayloads(f *testing.F) {
	s := Summary{Backup: "000001-00000000", Revision: 3, Versions: 2, Witnesses: Witnesses{{Key: []byte("k")}}}
	summary, err := json.Marshal(s)
	check(f, err)
	f.Add(appendVersion(appendVersion(nil, versionAt(2)), versionAt(3)), stateAt(3).appendChanges(nil, stateAt(9)), summary)
	dir := f.TempDir()
	d := lock(f, dir)
	f.Fuzz(func(t *testing.T, versions, state, summary []byte) {
		w := writerAfter(t, d, nil)
		defer w.Discard()
		w.block = bytes.Clone(versions)
		check(t, w.flush())
		_, err := w.finish(state, summary)
		check(t, err)
		check(t, os.Rename(partialOf(w).Name(), filepath.Join(dir, s.Name())))
		_ = readFuzzed(t, dir) // Either outcome is fine.
	})
}
