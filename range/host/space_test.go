package host

import (
	"errors"
	"testing"

	"github.com/hawser-kv/hawser/range/store"
)

// The disk has space when a snapshot begins, and fills while it arrives.
func TestSnapshotStopsBeforeItFillsTheDisk(t *testing.T) {
	held, added := descriptor(1, "", "m"), descriptor(2, "m", "")
	for _, c := range []struct {
		replaces bool
		freeMiB  uint64
		want     error
	}{{false, 320, nil}, {false, 319, store.ErrNoSpace}, {true, 128, nil}, {true, 127, store.ErrNoSpace}} {
		r := newReceiver(t, held)
		chunks := stream(t, added, "x")
		if c.replaces {
			chunks = stream(t, held, "a")
		}
		in, err := r.Snapshots.Take()
		must(t, err)
		must(t, in.Take(chunks[0]))
		r.free = c.freeMiB
		must(t, r.Store.PollSpace())
		if err := in.Take(chunks[1]); !errors.Is(err, c.want) {
			t.Errorf("%+v: %v", c, err)
		}
		in.Abort()
	}
}
