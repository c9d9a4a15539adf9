package replica

import (
	"fmt"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// registration is the leader's (e, T, session) with the sequencer, how far it has come
// (R3), and what the leader says under it.
type registration struct {
	link          SequencerLink
	rangeID, term uint64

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

// register asks for the registration of a range with an epoch; with onlyActive, if it is
// active.
func (g *registration) register(epoch uint64, onlyActive bool) {
	g.phase = regAsked
	g.send(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_Register{Register: &placementpb.Register{
		RangeId: g.rangeID, Epoch: epoch, Term: g.term, OnlyActive: onlyActive}}})
}

// ask asks for the revisions of writes of a range with an epoch.
func (g *registration) ask(epoch uint64, r *placementpb.GrantRequest) {
	r.RangeId, r.Epoch, r.Term = g.rangeID, epoch, g.term
	g.send(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_Grant{Grant: r}})
}

// report says that a decided entry is committed in the log (R7).
func (g *registration) report(metaIndex uint64, followersBehind bool) {
	g.send(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_Report{Report: &placementpb.Report{
		RangeId: g.rangeID, MetaIndex: metaIndex, FollowersBehind: followersBehind}}})
}

// abort asks for the end of the owner of a latch, if it has not committed (R7).
func (g *registration) abort(owner *placementpb.TxnID) {
	g.send(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_TxnAbort{TxnAbort: &placementpb.TxnAbort{
		Owner: owner, RangeId: g.rangeID}}})
}

// deactivate asks to put the range to sleep (R10).
func (g *registration) deactivate(resolved int64) {
	g.send(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_Deactivate{Deactivate: &placementpb.Deactivate{
		RangeId: g.rangeID, Term: g.term, Resolved: resolved}}})
}
