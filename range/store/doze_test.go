package store

import (
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// dozer writes t for a tick, i for an item and a space for a Flush.
type dozer struct{ strings.Builder }

func (d *dozer) Handle(any)       { d.WriteByte('i') }
func (d *dozer) Flush(r *Round)   { d.WriteByte(' '); r.Doze(3) }
func (d *dozer) Tick()            { d.WriteByte('t') }
func (d *dozer) WantsTicks() bool { return true }
func (d *dozer) Close(error)      {}

func TestDozingMemberGetsAllItsTicksLate(t *testing.T) {
	db := openDB(t, vfs.NewMem())
	defer db.Close()
	d := &dozer{}
	s, err := open(Config{DB: db, ManualSync: true, Loader: func(uint64) (Member, error) { return d, nil }})
	must(t, err)
	defer s.Stop()
	for _, event := range "ittttttitttt" {
		if event == 'i' {
			s.Post(1, event)
		} else {
			s.Tick()
		}
		_, err := s.RunRound(0)
		must(t, err)
	}
	if got, want := d.String(), "i tttt tti tttt "; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}
