package hold

import (
	"testing"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

func TestLegacyStandbyResumesOnlyFromHeldHistory(t *testing.T) {
	const floor = 50
	var asked int64
	c := NewCopy(Config{
		Possible: func() bool { return true }, HighestFloor: func() int64 { return floor },
		Send: func(r *placementpb.HoldRequest) { asked = r.Revision },
	})
	all := NewLegacy(c, func() bool { return true })
	standby := all.At("192.0.2.1:4000")
	if got := standby.Probes(20); got != floor || asked != floor {
		t.Errorf("without a hold, the standby is told %d and gets one at %d, want %d", got, asked, floor)
	}
	c.Cut(&placementpb.Cut{Holds: &placementpb.Holds{Holds: []*placementpb.Hold{{Owner: "standby at 192.0.2.1", Revision: 10}}}})
	end := standby.Watches()
	if got := standby.Probes(20); got != floor || asked != 20 {
		t.Errorf("a standby that watches is told %d and renews at %d, want %d and 20", got, asked, floor)
	}
	if got := all.At("192.0.2.1:4001").Probes(20); got != 10 {
		t.Errorf("a standby that resumes is told %d, want its hold", got)
	}
	if end(); len(all.watching) > 0 {
		t.Errorf("%v is left", all.watching)
	}
}
