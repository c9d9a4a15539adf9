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

func TestReleaseFreesALargeUnlinkedFileInSteps(t *testing.T) {
	for _, c := range []struct {
		size  int64
		named bool
		want  []int64
	}{
		{size: releaseBytes},
		{size: 3 * releaseBytes, named: true},
		{size: 3*releaseBytes + 1, want: []int64{2*releaseBytes + 1, releaseBytes + 1, 1}},
	} {
		file, err := os.CreateTemp(t.TempDir(), "")
		if err != nil {
			t.Fatal(err)
		}
		defer file.Close()
		err = file.Truncate(c.size)
		if err == nil && !c.named {
			err = os.Remove(file.Name())
		}
		if err != nil {
			t.Fatal(err)
		}
		got := truncations{File: file}
		Release(&got)
		if !slices.Equal(got.sizes, c.want) {
			t.Errorf("%+v: the file was cut to %v", c, got.sizes)
		}
	}
}
