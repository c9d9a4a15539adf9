package engine

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// Row 50 of 100 lies in a corrupt block. An excise drops it only if neither bound is near it, and
// never loses a row outside its span.
func TestExciseOfACorruptBlock(t *testing.T) {
	key := func(i int) []byte { return fmt.Appendf(nil, "k%03d", i) }
	value := func(i int) []byte {
		v := make([]byte, 8<<10)
		_, _ = rand.NewChaCha8([32]byte{byte(i)}).Read(v) // never fails
		return v
	}
	for _, c := range []struct {
		lower, upper int
		ok           bool
	}{{30, 70, true}, {50, 70, false}, {30, 50, false}} {
		t.Run(fmt.Sprint(c.lower, "-", c.upper), func(t *testing.T) {
			check := func(err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			fs := vfs.NewMem()
			e, err := Open(Standalone(Config{FS: fs, Dir: "data", NewIDs: func() (uint64, uint64) { return 7, 1 }, Tune: func(o *pebble.Options) {
				o.DisableAutomaticCompactions = true
			}}))
			check(err)
			defer func() { check(e.Close()) }()
			for i := range 100 {
				check(e.DB.Set(key(i), value(i), pebble.NoSync))
			}
			check(e.DB.Flush())
			names, err := fs.List("data/engine")
			check(err)
			for _, name := range names {
				if !strings.HasSuffix(name, ".sst") {
					continue
				}
				f, err := fs.OpenReadWrite("data/engine/"+name, vfs.WriteCategoryUnspecified)
				check(err)
				table, err := io.ReadAll(f)
				check(err)
				if at := bytes.Index(table, value(50)[100:132]); at >= 0 {
					_, err = f.WriteAt([]byte{^table[at]}, int64(at))
				}
				check(errors.Join(err, f.Close()))
			}
			// This hides the block from the engine's iterators.
			check(e.DB.DeleteRange(key(30), key(70), pebble.NoSync))
			if err := e.Excise(key(c.lower), key(c.upper)); c.ok && err != nil || !c.ok && !IsDamage(err) {
				t.Fatalf("excise: %v", err)
			}
			for _, i := range []int{0, 29, 70, 99} {
				got, closer, err := e.DB.Get(key(i))
				if err != nil || !bytes.Equal(got, value(i)) {
					t.Fatalf("row %d is lost: %v", i, err)
				}
				check(closer.Close())
			}
			if c.ok {
				check(e.DB.Compact(t.Context(), key(0), key(100), false))
			}
		})
	}
}
