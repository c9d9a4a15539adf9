package replica

import (
	"fmt"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// registration is the leader's (e, T, session) with the sequencer, how far it has come
// (R3).
type registration struct {
	link SequencerLink

	phase          regPhase
	e, session     uint64 // 0 while the node has no session
	firstSeq       uint64 // of grants asked under it
	r0             int64
	resolveIn      uint64 // proposal with its Resolve(r0)
	notBefore      uint64 // tick before which it is not asked again
	refusedAlready bool   // logged
}

type regPhase uint8

const (
	regNone     regPhase = iota
	regAsked             // Register is sent
	regOpen              // Registered; grants flow
	regInactive          // the range is inactive: nothing is to be registered
)

func (g *registration) String() string {
	return fmt.Sprintf("%s e=%d session=%d", [...]string{"unregistered", "registering", "registered", "inactive"}[g.phase], g.e, g.session)
}

// latchesOpen reports that the Resolve of the registration is visible, given the last
// proposal that is: only then are latches given out (R3 c).
func (g *registration) latchesOpen(visibleSeq uint64) bool {
	return g.phase == regOpen && visibleSeq >= g.resolveIn
}

// send gives a message to the sequencer under the session.
func (g *registration) send(m *placementpb.ToSequencer) {
	m.Session = g.session
	g.link.Send(m)
}

// report tells the sequencer that a decided entry is committed in the log (R7).
func (l *leader) report(metaIndex uint64) {
	report := &placementpb.Report{RangeId: l.rangeID, MetaIndex: metaIndex, FollowersBehind: l.followersBehind()}
	l.reg.send(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_Report{Report: report}})
}
