package sequencer

import (
	"math"
	"slices"

	"github.com/hawser-kv/hawser/internal/clock"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// revisionTimes dates revisions. It looks at R once a tick, so a grant does no work for it.
type revisionTimes struct {
	states
	drafter   *drafter
	proposals *proposals
	speech    *speech
	bound     revisionReader

	// unixMillis is Config.UnixMillis.
	unixMillis func() int64

	sampler clock.Sampler
}

// observe samples R. The result is zero without a clock.
func (t *revisionTimes) observe() clock.Mark {
	if t.unixMillis == nil {
		return clock.Mark{}
	}
	// Rounded up, because the revision may be from within this millisecond.
	now := clock.Mark{UnixMs: t.unixMillis() + 1, Revision: t.bound.revision()}
	t.sampler.Observe(now)
	return now
}

func (t *revisionTimes) tick() {
	if now := t.observe(); t.sampler.Due(now.UnixMs) {
		t.flush()
	}
}

// flush samples R, and proposes the marks that are not stored yet.
func (t *revisionTimes) flush() {
	now := t.observe()
	marks := t.sampler.Take(now.UnixMs)
	if len(marks) == 0 {
		return
	}
	cmd := &placementpb.MetaCommand_Times{Times: &placementpb.RevisionTimes{Marks: marks.Encode()}}
	t.drafter.draft(cmd)
	t.proposals.propose(cmd)
}

// asked answers with the marks from a revision on. The last one is the present.
func (t *revisionTimes) asked(n *node, r *placementpb.TimesRequest) {
	now := t.observe()
	marks := slices.Clone(t.proposed.Times.Between(r.FirstRevision, math.MaxInt64))
	for _, m := range append(t.sampler.Pending(), now) {
		if m.Revision >= max(r.FirstRevision, 1) {
			marks.Add(m, func(clock.Mark) {})
		}
	}
	t.speech.answer(n, &placementpb.FromSequencer_Times{Times: &placementpb.TimesResult{Id: r.Id, Marks: marks.Encode()}}, 0)
}
