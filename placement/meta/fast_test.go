package meta

import (
	"bytes"
	"errors"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

func setFast(ranges ...*placementpb.RangeTerm) *placementpb.MetaCommand {
	return &placementpb.MetaCommand{Epoch: 3, Command: &placementpb.MetaCommand_FastRanges{FastRanges: &placementpb.FastRanges{NodeId: 1, Ranges: ranges}}}
}

func TestFastRangesAreStored(t *testing.T) {
	one, secret := &placementpb.RangeTerm{RangeId: 1, Term: 2}, bytes.Repeat([]byte{'s'}, placementpb.TokenSecretBytes)
	m := newMachine(t)
	rejects := func(what string, cmd *placementpb.MetaCommand) {
		if _, err := m.state.Apply(9, 3, cmd); !errors.Is(err, ErrInvalidCommand) {
			t.Errorf("%s: %v", what, err)
		}
	}
	m.must(bootstrap())
	m.must(setVersion(3, secret))
	rejects("a range twice", setFast(one, one))
	for _, step := range []struct {
		cmd  *placementpb.MetaCommand
		want *placementpb.FastRanges
	}{{setFast(one), setFast(one).GetFastRanges()}, {setFast(), nil}} {
		m.must(step.cmd)
		loaded, err := Load(m.db)
		if err != nil {
			t.Fatal(err)
		}
		if !proto.Equal(loaded.FastRanges(), step.want) {
			t.Errorf("loaded %v, want %v", loaded.FastRanges(), step.want)
		}
	}
}
