package replica

import (
	"slices"
	"testing"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

type reportLink struct {
	SequencerLink
	reported []uint64
}

func (l *reportLink) Send(m *placementpb.ToSequencer) {
	l.reported = append(l.reported, m.GetReport().GetMetaIndex())
}

func TestIngestsAreReportedAtTheThrottlesPace(t *testing.T) {
	var a answers
	a.add(&proposal{items: []proposed{{decided: &decided{metaIndex: 4, ingested: true}}, {decided: &decided{metaIndex: 5}}}}, &appliedEntry{})
	if !slices.Equal(a.reports, []uint64{5}) {
		t.Fatalf("reported at once: %v", a.reports)
	}
	link := &reportLink{}
	l := &leader{hold: hold{throttle: throttle{pressure: func() int { return 4 }}}}
	l.reg.link, l.ingests, l.lag.nextLook = link, a.ingests, 1
	l.hold.throttle.charge(3*unpressedTickBytes>>4, 0)
	for tick := range 4 {
		if l.reportIngests(); tick < 3 && len(link.reported) > 0 {
			t.Fatalf("three ticks' worth of writes were reported after %d", tick)
		}
		l.hold.throttle.tick()
	}
	if l.reportIngests(); !slices.Equal(link.reported, []uint64{4}) {
		t.Fatalf("reported %v", link.reported)
	}
}
