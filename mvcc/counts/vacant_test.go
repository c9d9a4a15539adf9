package counts

import (
	"testing"
)

// loseKeys is the variant of DamageForTesting that counts a run as empty.
const loseKeys = 2

func (s *stored) skips(start []byte, rev int64) bool {
	_, reads := s.x.NextPart(start, nil, Reading{Thresholds: noThresholds{}, Revision: rev, Confirmed: true})
	return !reads
}

func TestAnEmptyRunIsVacantFromItsLastChangeToTheNext(t *testing.T) {
	s := newStored(t)
	s.create(2, "a")
	s.change(3, "a", -1)
	if s.skips(nil, 3) {
		t.Error("a count alone makes the run vacant")
	}
	s.must(s.x.ConfirmEmpty(nil, nil, s.keys))
	if s.skips(nil, 2) || !s.skips(nil, 3) {
		t.Error("the run is not vacant from revision 3 on")
	}
	s.create(4, "a")
	s.x.DamageForTesting(nil, loseKeys)
	if s.skips(nil, 4) {
		t.Error("the run stays vacant after a creation")
	}
}

func TestAWrongCountHidesNoKeyThatWasDeletedLater(t *testing.T) {
	s := newStored(t)
	s.create(2, "a")
	s.x.DamageForTesting(nil, loseKeys)
	apply(t, s.x, nil, 9, Change{Key: []byte("a"), Live: func(_, _ []byte) (int64, error) { return 1, nil }})
	s.keys.add("a", 9, -1)
	s.must(s.x.ConfirmEmpty(nil, nil, s.keys))
	if s.skips(nil, 8) {
		t.Error("a scan before the deletion skips the key")
	}
}

func TestAWrongCountHidesNoKeyThatWasCreatedLater(t *testing.T) {
	s := newStored(t)
	s.create(5, "x")
	s.x.DamageForTesting(nil, loseKeys)
	s.split("m") // the right run knows of no change
	s.must(s.x.ConfirmEmpty([]byte("m"), nil, s.keys))
	if s.skips([]byte("m"), 5) {
		t.Error("a scan after the creation skips the key")
	}
}
