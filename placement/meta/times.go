package meta

import (
	"fmt"

	"github.com/hawser-kv/hawser/internal/clock"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// addTimes adds a few dates of revisions, and thins the older ones.
func (s *State) addTimes(e *entry, c *placementpb.RevisionTimes) error {
	marks, err := clock.DecodeMarks(c.Marks)
	if err != nil {
		return e.invalid("%v", err)
	}
	for _, m := range marks {
		s.Times.Add(m, func(old clock.Mark) { e.drop(rowKey(timeRow, uint64(old.UnixMs))) })
		e.set(rowKey(timeRow, uint64(m.UnixMs)), &placementpb.RevisionTimes{Marks: clock.Marks{m}.Encode()})
	}
	return nil
}

// loadMark takes the next date, whose revision must not be below that of the last.
func (s *State) loadMark(r row, m *placementpb.RevisionTimes) error {
	marks, err := clock.DecodeMarks(m.Marks)
	if err != nil || len(marks) != 1 {
		return fmt.Errorf("marks %x", m.Marks)
	}
	if n := len(s.Times); n > 0 && marks[0].Revision < s.Times[n-1].Revision {
		return fmt.Errorf("revision %d is dated after revision %d", marks[0].Revision, s.Times[n-1].Revision)
	}
	s.Times = append(s.Times, marks[0])
	return r.has(uint64(marks[0].UnixMs))
}
