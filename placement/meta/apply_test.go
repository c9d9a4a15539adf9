package meta

import (
	"errors"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

func TestEveryCommandIsKnown(t *testing.T) {
	fields := (&placementpb.MetaCommand{}).ProtoReflect().Descriptor().Oneofs().ByName("command").Fields()
	isUnknown := func(cmd *placementpb.MetaCommand) bool {
		err := New().apply(&entry{index: 1, term: 1}, cmd.Command)
		return errors.Is(err, ErrInvalidCommand) && strings.Contains(err.Error(), "unknown command")
	}
	for i := range fields.Len() {
		cmd := &placementpb.MetaCommand{}
		m := cmd.ProtoReflect()
		if m.Set(fields.Get(i), m.NewField(fields.Get(i))); isUnknown(cmd) {
			t.Errorf("nothing applies the command %s", fields.Get(i).Name())
		}
	}
	if !isUnknown(&placementpb.MetaCommand{}) {
		t.Error("an empty command is applied")
	}
}
