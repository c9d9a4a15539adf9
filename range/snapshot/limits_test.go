package snapshot

import (
	"errors"
	"testing"

	"github.com/hawser-kv/hawser/range/keys"
)

func TestOnlyARangeHasABoundOnItsOwnRows(t *testing.T) {
	add := func(h Header) error {
		in := &Incoming{header: &h, groupBytes: maxGroupRows}
		return in.addGroupRow(keys.Group(h.Group, keys.KindState), []byte("one more row"))
	}
	if err := add(Header{Group: keys.MetaGroupID}); err != nil {
		t.Errorf("the meta group: %v", err)
	}
	if err := add(Header{Group: 1, HasData: true}); !errors.Is(err, ErrStream) {
		t.Errorf("a range: %v", err)
	}
}
