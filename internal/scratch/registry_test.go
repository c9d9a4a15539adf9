package scratch

import (
	"errors"
	"slices"
	"testing"
)

func openWith(t *testing.T, space Space, size int) *File {
	t.Helper()
	f, err := space.Open()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Close() })
	if _, err := f.Write(make([]byte, size)); err != nil {
		t.Fatal(err)
	}
	return f
}

func TestTheLargestFilesGiveWay(t *testing.T) {
	for _, short := range []string{"disk", "memory"} {
		capacity := int64(1000)
		space := Space{Dir: t.TempDir(), Registry: new(Registry)}
		if short == "disk" {
			space.Free = func() (uint64, error) { return uint64(max(capacity-space.Registry.Bytes(), 0)), nil }
		} else {
			space.HasMemory = func(bytes int64) bool { return bytes <= capacity }
		}
		small, large, medium := openWith(t, space, 100), openWith(t, space, 500), openWith(t, space, 300)
		var discarded []int64
		giveWay := func() { space.giveWay(func(bytes int64, _ error) { discarded = append(discarded, bytes) }) }
		giveWay()
		if err := space.Require(101); len(discarded) > 0 || !errors.Is(err, ErrNoSpace) {
			t.Fatalf("%s: with 100 bytes left, discarded %v, and 101 more get %v", short, discarded, err)
		}
		capacity = 200
		giveWay()
		if !slices.Equal(discarded, []int64{500, 300}) || space.Registry.Bytes() != 100 {
			t.Errorf("%s: discarded %v, and %d bytes remain", short, discarded, space.Registry.Bytes())
		}
		for _, f := range []*File{large, medium} {
			_, read := f.ReadAt(make([]byte, 1), 0)
			_, written := f.Write([]byte{1})
			info, err := f.file.Stat()
			if !errors.Is(read, ErrNoSpace) || !errors.Is(written, ErrNoSpace) || err != nil || info.Size() != 0 {
				t.Errorf("%s: a discarded file reads %v, writes %v, and is %v, %v", short, read, written, info, err)
			}
		}
		if _, err := small.ReadAt(make([]byte, 100), 0); err != nil {
			t.Errorf("%s: the file that fits: %v", short, err)
		}
	}
}

func TestASortWhoseFileGaveWayFails(t *testing.T) {
	free := uint64(1 << 30)
	space := Space{Dir: t.TempDir(), BesideServer: true, Registry: new(Registry), Free: func() (uint64, error) { return free, nil }}
	s := NewSorter(space, 64<<10)
	defer s.Close()
	if err := fill(s, 5000); err != nil {
		t.Fatal(err)
	}
	free = 0
	space.giveWay(func(int64, error) {})
	free = 1 << 30
	if err := s.Each(func(_, _ []byte) error { return nil }); !errors.Is(err, ErrNoSpace) {
		t.Errorf("got %v, want ErrNoSpace", err)
	}
}
