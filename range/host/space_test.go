package host

import (
	"errors"
	"testing"

	"github.com/hawser-kv/hawser/internal/capacity/diskspace"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// The disk has space when a snapshot begins, and fills while it arrives.
func TestSnapshotStopsBeforeItFillsTheDisk(t *testing.T) {
	held, voter, learner := descriptor(1, "", "m"), descriptor(2, "m", ""), descriptor(2, "m", "")
	learner.Replicas[1].Learner = true
	for _, c := range []struct {
		d       *rangepb.RangeDescriptor
		key     string
		freeMiB uint64
		want    error
	}{
		{learner, "x", 320, nil}, {learner, "x", 319, diskspace.ErrSnapshotTooLarge},
		{voter, "x", 128, nil}, {voter, "x", 127, diskspace.ErrSnapshotTooLarge},
		{held, "a", 128, nil}, {held, "a", 127, diskspace.ErrSnapshotTooLarge},
	} {
		r := newReceiver(t, held)
		chunks := stream(t, c.d, c.key)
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

// announce begins a snapshot of so many MiB with its first chunk.
func (r *receiver) announce(d *rangepb.RangeDescriptor, sizeMiB int64) (*IncomingSnapshot, error) {
	r.t.Helper()
	in, err := r.Snapshots.Take()
	must(r.t, err)
	r.t.Cleanup(in.Abort)
	return in, in.Take(streamOfSize(r.t, d, string(d.Start)+"k", sizeMiB<<20)[0])
}

func (r *receiver) setFree(mib uint64) {
	r.free = mib
	must(r.t, r.Store.PollSpace())
}

func TestSnapshotsClaimTheirSpaceBeforeTheyAreWritten(t *testing.T) {
	r := newReceiver(t)
	r.setFree(1128)
	if _, err := r.announce(descriptor(1, "", "f"), 1200); !errors.Is(err, diskspace.ErrSnapshotTooLarge) {
		t.Errorf("1,200 MiB: %v", err)
	}
	first, err := r.announce(descriptor(2, "f", "m"), 800)
	must(t, err)
	if _, err := r.announce(descriptor(3, "m", "t"), 800); !errors.Is(err, errRoomClaimed) {
		t.Errorf("a second of 800 MiB: %v", err)
	}
	first.Abort()
	_, err = r.announce(descriptor(4, "t", ""), 800)
	must(t, err)
}

// An earlier release announces no size, so only an attempt shows that a snapshot does not fit.
func TestSnapshotThatRanOutOfSpaceIsNotWrittenAgain(t *testing.T) {
	d := descriptor(1, "", "")
	r := newReceiver(t, d)
	for _, wantPatch := range []bool{false, true} {
		r.setFree(400)
		in, err := r.announce(d, 0)
		if err != nil || in.patches != wantPatch {
			t.Fatalf("patches is %t, want %t: %v", in.patches, wantPatch, err)
		}
		r.setFree(127)
		if err := in.checkRoom(in.in.Header(), 273<<20); !errors.Is(err, diskspace.ErrSnapshotTooLarge) {
			t.Fatal(err)
		}
		in.Abort()
	}
	r.setFree(400)
	in, err := r.announce(d, 0)
	if !errors.Is(err, diskspace.ErrSnapshotTooLarge) {
		t.Errorf("the third attempt: %v", err)
	}
	in.Abort()
	r.setFree(500)
	_, err = r.announce(d, 0)
	must(t, err)
}
