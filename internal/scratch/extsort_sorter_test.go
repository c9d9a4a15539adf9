package scratch

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"
)

// memFile is a RunFile that can be made to fail.
type memFile struct {
	data   []byte
	err    error
	closed bool
}

func (f *memFile) Write(p []byte) (int, error) {
	f.data = append(f.data, p...)
	return len(p), f.err
}

func (f *memFile) ReadAt(p []byte, at int64) (int, error) {
	return bytes.NewReader(f.data).ReadAt(p, at)
}

func (f *memFile) Close() error {
	f.closed = true
	return nil
}

func (f *memFile) create() (RunFile, error) { return f, nil }

func ignore(_, _ []byte) error { return nil }

func TestOrderIsThatOfAPlainSort(t *testing.T) {
	for seed := range uint64(120) {
		rng := rand.New(rand.NewPCG(seed, 0))
		var files []*memFile
		s := NewSorterWith(func() (RunFile, error) {
			files = append(files, &memFile{})
			return files[len(files)-1], nil
		}, 1<<rng.IntN(24))
		// Long shared parts, zeros and keys that are prefixes of others all defeat abbreviations.
		parts := []string{"\x00", "\xff", "a", string(make([]byte, rng.IntN(50))), "/registry/pods/"}[rng.IntN(3):]
		var want, got []string
		for range rng.IntN(2000) {
			key := make([]byte, seed%3*20)
			for range rng.IntN(12) {
				key = append(key, parts[rng.IntN(len(parts))]...)
			}
			if rng.IntN(500) == 0 {
				key = append(key, make([]byte, 2*minReadBytes)...)
			}
			want = append(want, string(key))
			if err := s.Add(key, key); err != nil {
				t.Fatal(err)
			}
		}
		slices.Sort(want)
		err := errors.Join(s.Each(ignore), s.Each(func(key, value []byte) error {
			if bytes.Equal(key, value) {
				got = append(got, string(key))
			}
			return nil
		}))
		if err != nil || !slices.Equal(got, want) {
			t.Fatalf("seed %d: %d of %d records, sorted %t, error %v", seed, len(got), len(want), slices.IsSorted(got), err)
		}
		if s.runs != nil && len(s.runs.runs) > minFanIn {
			t.Errorf("seed %d: %d runs were merged at once", seed, len(s.runs.runs))
		}
		if err := s.Close(); err != nil || slices.ContainsFunc(files, func(f *memFile) bool { return !f.closed }) {
			t.Errorf("seed %d: a file is left, error %v", seed, err)
		}
	}
}

func TestHeadsComeInTheOrderOfTheirRecords(t *testing.T) {
	for _, budget := range []int{1, 4 << 10, DefaultSortBytes} {
		s := NewSorterWith(func() (RunFile, error) { return new(memFile), nil }, budget)
		s.KeepHeads(2)
		rng := rand.New(rand.NewPCG(1, 2))
		for i := range 1000 {
			value := append([]byte{byte(i), byte(i >> 8)}, make([]byte, rng.IntN(100))...)
			if err := s.Add([]byte{byte(rng.IntN(20))}, value); err != nil {
				t.Fatal(err)
			}
		}
		var got, want []byte
		err := errors.Join(s.EachHead(func(key, head []byte) error {
			got = append(append(got, key...), head...)
			return nil
		}), s.Each(func(key, value []byte) error {
			want = append(append(want, key...), value[:2]...)
			return nil
		}))
		if err != nil || len(want) != 3000 || !bytes.Equal(got, want) || s.batch.arena != nil {
			t.Errorf("budget %d: %d bytes of heads for %d, %d in memory, error %v", budget, len(got), len(want), len(s.batch.arena), err)
		}
	}
}

func TestEveryByteOfAFileIsVerified(t *testing.T) {
	var file memFile
	s := NewSorterWith(file.create, 1<<10)
	if err := errors.Join(addRecords(s, 5), s.Add([]byte("large"), make([]byte, 2*minReadBytes)), s.Each(ignore)); err != nil {
		t.Fatal(err)
	}
	for offset := range file.data {
		file.data[offset] ^= 0x11
		if err := s.Each(ignore); !errors.Is(err, ErrCorrupt) {
			t.Fatalf("offset %d: got %v", offset, err)
		}
		file.data[offset] ^= 0x11
	}
	clear(file.data)
	if err := s.Each(ignore); !errors.Is(err, ErrCorrupt) {
		t.Errorf("a file of zeros: got %v", err)
	}
}

func addRecords(s *Sorter, records int) (err error) {
	for i := 0; i < records && err == nil; i++ {
		err = s.Add([]byte{byte(i), 1, 2, 3}, make([]byte, 300))
	}
	return err
}

func TestFailedWriteIsReported(t *testing.T) {
	for _, concurrent := range []bool{false, true} {
		file := memFile{err: errors.New("disk full")}
		s := NewSorterWith(file.create, 4<<10)
		s.concurrent = func() bool { return concurrent }
		if err := addRecords(s, 2000); !errors.Is(err, file.err) {
			t.Errorf("concurrent %t: got %v", concurrent, err)
		}
	}
}
