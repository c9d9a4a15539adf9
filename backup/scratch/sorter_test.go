package scratch

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"testing"
)

func fill(s *Sorter, records int) error {
	for _, i := range rand.New(rand.NewPCG(1, 2)).Perm(records) {
		if err := s.Add(fmt.Appendf(nil, "%06d", i), []byte(strings.Repeat("v", i%300))); err != nil {
			return err
		}
	}
	return nil
}

func TestSorterSortsWithAnyBudgetAndLeavesNoFile(t *testing.T) {
	for _, budget := range []int{1, 4 << 10, DefaultSortBytes} {
		dir := t.TempDir()
		s := NewSorter(Space{Dir: dir}, budget)
		const records = 1000
		if err := fill(s, records); err != nil {
			t.Fatal(err)
		}
		next := 0
		err := s.Each(func(key, value []byte) error {
			if string(key) != fmt.Sprintf("%06d", next) || string(value) != strings.Repeat("v", next%300) {
				return fmt.Errorf("record %d is %q = %q", next, key, value)
			}
			next++
			return nil
		})
		names, _ := os.ReadDir(dir)
		if err = errors.Join(err, s.Close()); err != nil || next != records || len(names) != 0 {
			t.Errorf("budget %d: %d records, files %v, error %v", budget, next, names, err)
		}
	}
}

func TestSorterKeepsTheReserveFree(t *testing.T) {
	s := NewSorter(Space{Dir: t.TempDir(), Reserve: 1 << 20, Free: func() (uint64, error) { return 1<<20 + 100, nil }}, 4<<10)
	defer s.Close()
	if err := fill(s, 1000); !errors.Is(err, ErrNoSpace) {
		t.Errorf("got %v, want ErrNoSpace", err)
	}
}

func TestSorterDetectsADamagedFile(t *testing.T) {
	for _, offset := range []int64{3, 7, 14} {
		s := NewSorter(Space{Dir: t.TempDir()}, 4<<10)
		defer s.Close()
		if err := fill(s, 100); err != nil {
			t.Fatal(err)
		}
		if _, err := s.file.WriteAt([]byte{0xff}, offset); err != nil {
			t.Fatal(err)
		}
		if err := s.Each(func(_, _ []byte) error { return nil }); !errors.Is(err, errDamaged) {
			t.Errorf("offset %d: got %v", offset, err)
		}
	}
}
