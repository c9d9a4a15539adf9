package engine

import (
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestAbandonedEngineWritesNoTableAndKeepsItsData(t *testing.T) {
	fs, ended := vfs.NewMem(), make(chan error, 1)
	e := openSmall(t, fs, func(o *pebble.Options) {
		o.EventListener.FlushEnd = func(info pebble.FlushInfo) {
			if info.Err != nil && len(ended) == 0 {
				ended <- info.Err
			}
		}
	})
	key := []byte("k")
	if err := e.DB.Set(key, []byte("v"), pebble.Sync); err != nil {
		t.Fatal(err)
	}
	e.Abandon()
	before := len(fileSizes(t, fs, ".sst"))
	if _, err := e.DB.AsyncFlush(); err != nil {
		t.Fatal(err)
	}
	select {
	case <-ended:
	case <-time.After(20 * time.Second):
		t.Fatal("the flush was not cancelled")
	}
	if err := e.Close(); err != nil {
		t.Fatal(err)
	}
	if tables := fileSizes(t, fs, ".sst"); len(tables) > before {
		t.Errorf("%d tables were written", len(tables)-before)
	}

	e = openSmall(t, fs, nil)
	defer e.Close()
	value, closer, err := e.DB.Get(key)
	if err != nil || string(value) != "v" {
		t.Fatalf("after a restart: %q, %v", value, err)
	}
	_ = closer.Close()
}
