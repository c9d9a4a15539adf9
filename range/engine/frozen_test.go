package engine_test

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/range/engine"
)

func TestFrozenViewOutlivesWritesAndExcises(t *testing.T) {
	db, err := pebble.Open("", &pebble.Options{FS: vfs.NewMem(), FormatMajorVersion: pebble.FormatNewest})
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	set := func(key string) error { return db.Set([]byte(key), []byte(key), nil) }
	if err := errors.Join(set("a"), db.Flush(), set("c")); err != nil {
		t.Fatal(err)
	}
	view, err := engine.Freeze(db)
	if err != nil {
		t.Fatal(err)
	}
	defer view.Close()
	if err := errors.Join(set("b"), db.Excise(t.Context(), pebble.KeyRange{Start: []byte("a"), End: []byte("z")}), db.Flush()); err != nil {
		t.Fatal(err)
	}
	for key, want := range map[string]error{"a": nil, "b": pebble.ErrNotFound, "c": nil, "d": pebble.ErrNotFound} {
		value, closer, err := view.Get([]byte(key))
		if !errors.Is(err, want) || err == nil && (string(value) != key || closer.Close() != nil) {
			t.Errorf("%s: got %q, %v, want %v", key, value, err, want)
		}
	}
}
