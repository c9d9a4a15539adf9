package admission

import (
	"testing"
	"time"
)

// TestNodeGivesWayToOtherServers: the model's queue is the sequencer's node, which its own clients flood.
func TestNodeGivesWayToOtherServers(t *testing.T) {
	const perSecond = 20_000
	m := &model{bytesPerSecond: perSecond * put("", 0, 100).cost}
	sequencer := m.node(Config{})
	var own, others load
	m.loop(sequencer, put("own", 1, 100), 1000, &own)
	m.loop(m.node(Config{}), put("other", 1, 100), 4, &others)
	othersWait := func(giveWay bool) time.Duration {
		sequencer.GiveWay(giveWay)
		m.run(2 * time.Second)
		own, others = load{}, load{}
		m.run(time.Second)
		if own.served < perSecond*3/4 || own.rejected > 0 {
			t.Errorf("giving way: %v; the node's own clients get %+v", giveWay, own)
		}
		return others.slowest
	}
	if before, during, after := othersWait(false), othersWait(true), othersWait(false); 3*during > min(before, after) {
		t.Errorf("other servers wait %v while the node gives way, %v before and %v afterwards", during, before, after)
	}
}
