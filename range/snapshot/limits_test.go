package snapshot

import (
	"errors"
	"testing"

	"github.com/hawser-kv/hawser/internal/durable"
)

func TestOnlyARangeHasABoundOnItsOwnRows(t *testing.T) {
	add := func(h Header) error {
		in := &Incoming{header: &h, groupBytes: maxGroupRows}
		return in.addGroupRow(durable.GroupKey(h.Group, durable.KindState), []byte("one more row"))
	}
	if err := add(Header{Group: durable.MetaGroupID}); err != nil {
		t.Errorf("the meta group: %v", err)
	}
	if err := add(Header{Group: 1, HasData: true}); !errors.Is(err, ErrStream) {
		t.Errorf("a range: %v", err)
	}
}
