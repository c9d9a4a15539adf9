package mvcc

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"testing"

	"github.com/hawser-kv/hawser/internal/scratch"
)

var padding = make([]byte, 2000)

func outlinedRow(i int) (key, value []byte) {
	key = fmt.Appendf(nil, "/registry/%d/%s%d", i/3, padding, i)
	return key, key[:i%100]
}

func TestOutlineIsWholeOrAbandoned(t *testing.T) {
	const many = 32 << 10
	working := func() (scratch.RunFile, error) { return os.CreateTemp(t.TempDir(), "") }
	failing := func() (scratch.RunFile, error) { return nil, os.ErrPermission }
	for i, c := range []struct {
		rows     int
		create   func() (scratch.RunFile, error)
		complete bool
	}{{many, working, true}, {100, failing, true}, {10_000, failing, false}} {
		o := Outline{Create: c.create}
		for i := range c.rows {
			o.Add(outlinedRow(i))
		}
		visited := 0
		err := o.Each(func(k, head []byte, size int) error {
			key, value := outlinedRow(visited)
			if bytes.Equal(k, key) && size == len(value) && bytes.Equal(head, value[:min(size, outlineHeadBytes)]) {
				visited++
			}
			return nil
		})
		if err != nil || o.Complete() != c.complete || c.complete && visited != c.rows || !c.complete && cap(o.rows) > 0 ||
			cap(o.rows) > 2*blockBytes {
			t.Errorf("case %d: complete %t, %d rows in %d bytes, error %v", i, o.Complete(), visited, cap(o.rows), err)
		}
		o.Close()
	}
}

func TestCorruptFileIsDetected(t *testing.T) {
	file, err := os.CreateTemp(t.TempDir(), "")
	o := Outline{Create: func() (scratch.RunFile, error) { return file, err }}
	defer o.Close()
	for i := range 10_000 {
		o.Add(outlinedRow(i))
	}
	if _, err := file.WriteAt([]byte{0xff}, 0); err != nil {
		t.Fatal(err)
	}
	if err := o.Each(func(_, _ []byte, _ int) error { return nil }); !errors.Is(err, scratch.ErrCorrupt) {
		t.Errorf("got %v", err)
	}
}
