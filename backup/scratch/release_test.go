package scratch

import (
	"os"
	"slices"
	"testing"
)

type truncations struct {
	*os.File
	sizes []int64
}

func (f *truncations) Truncate(size int64) error {
	f.sizes = append(f.sizes, size)
	return f.File.Truncate(size)
}

func TestReleaseFreesALargeFileInSteps(t *testing.T) {
	for size, want := range map[int64][]int64{
		releaseBytes:       nil,
		3*releaseBytes + 1: {2*releaseBytes + 1, releaseBytes + 1, 1},
	} {
		file, err := Space{Dir: t.TempDir()}.Create()
		if err != nil {
			t.Fatal(err)
		}
		defer file.Close()
		if err := file.Truncate(size); err != nil {
			t.Fatal(err)
		}
		got := truncations{File: file}
		Release(&got)
		if !slices.Equal(got.sizes, want) {
			t.Errorf("a file of %d bytes was cut to %v, want %v", size, got.sizes, want)
		}
	}
}
