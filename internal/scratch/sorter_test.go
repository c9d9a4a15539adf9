package scratch

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"testing"
)

// valueOf makes some values larger than the buffer of a run.
func valueOf(i int) string {
	if i%100 == 99 {
		return strings.Repeat(fmt.Sprint(i), 5000)
	}
	return strings.Repeat(fmt.Sprint(i%10), i%300)
}

func fill(s *Sorter, records int) error {
	for _, i := range rand.New(rand.NewPCG(1, 2)).Perm(records) {
		if err := s.Add(fmt.Appendf(nil, "%06d", i), []byte(valueOf(i))); err != nil {
			return err
		}
	}
	return nil
}

func TestSorterSortsWithAnyBudgetAndLeavesNoFile(t *testing.T) {
	for i, budget := range []int{1, 4 << 10, DefaultSortBytes, 1, 4 << 10} {
		dir := t.TempDir()
		s := NewSorter(Space{Dir: dir, BesideServer: i > 2}, budget)
		const records = 1000
		if err := fill(s, records); err != nil {
			t.Fatal(err)
		}
		next := 0
		err := s.Each(func(key, value []byte) error {
			if string(key) != fmt.Sprintf("%06d", next) || string(value) != valueOf(next) {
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

func TestWritebackSparesASmallFileAndCatchesUp(t *testing.T) {
	space := Space{Dir: t.TempDir(), BesideServer: true}
	file, err := space.Open()
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	file.hold = 2 * writebackBytes
	for i, steps := range []int64{0, 0, 2, 4, 5, 6} {
		_, err := file.Write(make([]byte, writebackBytes))
		if err != nil || file.sent != steps*writebackBytes {
			t.Fatalf("after %d writes: %d bytes were sent, error %v", i+1, file.sent, err)
		}
	}
}
