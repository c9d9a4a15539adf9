package node

import (
	"errors"
	"os"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/scratch"
)

func TestScratchFilesAvoidMemoryOrCountAsIt(t *testing.T) {
	onDisk := t.TempDir()
	if !isInMemory("/dev/shm") || isInMemory(onDisk) {
		t.Skip("needs /dev/shm in memory, and TMPDIR on a disk")
	}
	inMemory, err := os.MkdirTemp("/dev/shm", "hawser-test") //nolint:usetesting // t.TempDir is on a disk.
	if err != nil {
		t.Skip(err)
	}
	defer os.RemoveAll(inMemory)
	hasMemory := func(bytes int64) bool { return bytes <= 1<<20 }

	t.Setenv("TMPDIR", onDisk)
	place := memberScratch(vfs.Default, inMemory, hasMemory)
	if responses, work := place.forResponses(zap.NewNop()), place.forWork(); responses.Dir != onDisk || work.Dir != onDisk || place.besideData {
		t.Errorf("with a disk, responses use %q and other work %q", responses.Dir, work.Dir)
	}

	t.Setenv("TMPDIR", inMemory)
	place = memberScratch(vfs.Default, inMemory, hasMemory)
	if dir := place.forResponses(zap.NewNop()).Dir; dir != "" {
		t.Errorf("without a disk, responses spill to %q", dir)
	}
	if small, large := place.forWork().Require(1<<20), place.forWork().Require(2<<20); small != nil || !errors.Is(large, scratch.ErrNoSpace) {
		t.Errorf("without a disk, a file within the memory gets %v, and one beyond it %v", small, large)
	}
}
