package node

import (
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/hawser-kv/hawser/internal/capacity"
)

func TestDescriptorsAreShared(t *testing.T) {
	for _, tc := range []struct {
		limit                  uint64
		openFiles, connections int
	}{
		{0, 1000, 0},
		{151, 74, 1},
		{256, 74, 106},
		{1024, 256, 692},
		{65536, 16384, 49076},
		{1 << 63, 65536, 1 << 30},
	} {
		openFiles := capacity.Machine{Descriptors: tc.limit}.OpenFiles()
		connections, err := connectionLimit(tc.limit, openFiles)
		if err != nil || openFiles != tc.openFiles || connections != tc.connections {
			t.Errorf("%d: %d, %d, %v, want %d, %d", tc.limit, openFiles, connections, err, tc.openFiles, tc.connections)
		}
	}
	if _, err := connectionLimit(150, 74); err == nil {
		t.Error("150 are enough")
	}
}

// That connections wait is said once while it lasts, however many come and go.
func TestConnectionsThatWaitAreLogged(t *testing.T) {
	core, log := observer.New(zap.WarnLevel)
	p := newPlaces(10, zap.New(core))
	closed := make(chan struct{})
	close(closed)
	fill := func() {
		for len(p.taken) < cap(p.taken) {
			if !p.take(nil) {
				t.Fatal("no place")
			}
		}
		for range 3 {
			if p.take(closed) {
				t.Fatal("a place too many")
			}
		}
	}
	fill()
	if n := log.Len(); n != 1 {
		t.Errorf("%d lines, want one", n)
	}
	p.leave()
	p.leave()
	fill()
	if n := log.Len(); n != 2 {
		t.Errorf("%d lines after the second time, want two", n)
	}
}
