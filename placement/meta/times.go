package meta

import (
	"github.com/hawser-kv/hawser/internal/timing/revtime"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// timeRow holds one mark of State.Times.
const timeRow byte = 'T'

// times is the part with the dates of revisions. Each command adds a few marks, and thins the older ones.
type times struct{ state *State }

func (t times) apply(e *entry, cmd *placementpb.MetaCommand) (mine bool, err error) {
	c := cmd.GetTimes()
	if c == nil {
		return false, nil
	}
	marks, err := revtime.Decode(c.Marks)
	if err != nil {
		return true, e.invalid("%v", err)
	}
	for _, m := range marks {
		t.state.Times.Add(m, func(old revtime.Mark) { e.drop(rowKey(timeRow, uint64(old.UnixMs))) })
		e.set(rowKey(timeRow, uint64(m.UnixMs)), &placementpb.RevisionTimes{Marks: revtime.Marks{m}.Encode()})
	}
	return true, nil
}

func (t times) rows() []rowKind {
	return []rowKind{{timeRow, 1, func(r *row) error {
		var stored placementpb.RevisionTimes
		if err := r.decode(&stored); err != nil {
			return err
		}
		marks, err := revtime.Decode(stored.Marks)
		if err != nil || len(marks) != 1 || uint64(marks[0].UnixMs) != r.ids[0] {
			return r.corrupt("marks %x", stored.Marks)
		}
		t.state.Times = append(t.state.Times, marks[0])
		return nil
	}}}
}

func (t times) check() error {
	for i, all := 1, t.state.Times; i < len(all); i++ {
		if all[i].Revision < all[i-1].Revision {
			return corruptState("revision %d is dated after revision %d", all[i].Revision, all[i-1].Revision)
		}
	}
	return nil
}
