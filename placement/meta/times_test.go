package meta

import (
	"bytes"
	"errors"
	"slices"
	"testing"

	"github.com/hawser-kv/hawser/internal/clock"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

func addTimes(marks ...clock.Mark) *placementpb.MetaCommand {
	return &placementpb.MetaCommand{Command: &placementpb.MetaCommand_Times{Times: &placementpb.RevisionTimes{Marks: clock.Marks(marks).Encode()}}}
}

func TestTimesAreThinnedInTheirRowsToo(t *testing.T) {
	m, secret := newMachine(t), bytes.Repeat([]byte{'s'}, placementpb.TokenSecretBytes)
	m.must(bootstrap(), setVersion(7, secret))
	const marks = 1000
	for i := range int64(marks) {
		m.must(addTimes(clock.Mark{UnixMs: 1 + i*10_000, Revision: 1 + i}))
	}
	m.must(addTimes(clock.Mark{UnixMs: 1 + (marks-3)*10_000, Revision: marks + 1})) // The clock is set back.
	loaded, err := Load(m.db)
	if err != nil {
		t.Fatal(err)
	}
	if n := len(loaded.Times); !slices.Equal(loaded.Times, m.state.Times) || n < 360 || n > 600 {
		t.Errorf("loaded %d marks of %d", n, len(m.state.Times))
	}
	if err := m.apply(addTimes(clock.Mark{UnixMs: 5, Revision: 2}, clock.Mark{UnixMs: 4, Revision: 3})); !errors.Is(err, ErrInvalidCommand) {
		t.Errorf("marks out of order: %v", err)
	}
}
