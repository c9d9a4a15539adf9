package usage

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
)

// patience is how often a replica that is behind is asked, over about 100 ms, before the next.
const patience = 8

// Verdict is what a member's answer means for one part.
type Verdict int

const (
	// Done ends the part.
	Done Verdict = iota
	// Behind asks the same voter again for a while, and then the next.
	Behind
	// Next asks the next voter.
	Next
	// Again asks the same voter again.
	Again
	// Deferred is Again after as long as the round took, so that the member spends half of a core at most.
	Deferred
)

// Rounds asks members about parts. A round has one call to each member, and its calls run in parallel.
type Rounds[Answer any] struct {
	// Ask makes one call, which must bound its time, for an answer to each part. It runs in a task of its own, and gets the
	// parts in Run's order.
	Ask  func(t *background.Task, node uint64, parts []*Part) ([]Answer, error)
	Take func(Answer, *Part) Verdict
	// Asked has the result of each member's last call. One that has failed is not asked again. It may begin as nil.
	Asked map[uint64]error
}

// RunStale is Run for parts that start over with all their voters, and ask for whatever those have.
func (r *Rounds[Answer]) RunStale(t *background.Task, parts []*Part) (unanswered []*Part, _ error) {
	for _, p := range parts {
		p.Resolve, p.voters, p.refusals = 0, slices.Clone(p.planned), 0
	}
	return r.Run(t, parts)
}

// Run asks until each part is done or has no voter left, and returns the latter. A part that is run again goes on with
// the same voter. Run fails only if the task stops; calls may then still use the parts.
func (r *Rounds[Answer]) Run(t *background.Task, parts []*Part) (unanswered []*Part, _ error) {
	if r.Asked == nil {
		r.Asked = map[uint64]error{}
	}
	done := map[*Part]bool{}
	var pause time.Duration
	for round := 0; ; round++ {
		calls := map[uint64][]*Part{}
		var open []*Part
		for _, p := range parts {
			if done[p] {
				continue
			}
			if node, ok := p.voter(r.Asked); ok {
				calls[node] = append(calls[node], p)
				open = append(open, p)
			} else {
				unanswered = append(unanswered, p)
			}
		}
		if parts = open; len(parts) == 0 {
			return unanswered, nil
		}
		if round > 0 {
			t.Sleep(pause)
		}
		rest, err := r.round(t, calls, done)
		if err != nil {
			return nil, err
		}
		pause = max(rest, time.Millisecond<<min(round, 5))
	}
}

// round makes the calls and adds to done. It returns the rest that a member has asked for.
func (r *Rounds[Answer]) round(t *background.Task, calls map[uint64][]*Part, done map[*Part]bool) (rest time.Duration, _ error) {
	began, nodes := t.Now(), slices.Sorted(maps.Keys(calls))
	answers, errs := make([][]Answer, len(nodes)), make([]error, len(nodes))
	ask := func(t *background.Task, i int) { answers[i], errs[i] = r.Ask(t, nodes[i], calls[nodes[i]]) }
	if !t.Parallel(len(nodes), ask) {
		return 0, t.Context().Err()
	}
	for i, node := range nodes {
		if errs[i] == nil && len(answers[i]) != len(calls[node]) {
			errs[i] = fmt.Errorf("malformed answer from node %x", node)
		}
		if r.Asked[node] = errs[i]; errs[i] != nil {
			continue
		}
		for j, p := range calls[node] {
			switch r.Take(answers[i][j], p) {
			case Done:
				done[p] = true
			case Behind:
				p.refusals++
				if p.refusals == patience {
					p.dropVoter()
				}
			case Next:
				p.dropVoter()
			case Deferred:
				rest = t.Now().Sub(began)
			}
		}
	}
	return rest, nil
}

// voter returns the first of the remaining voters that has not failed.
func (p *Part) voter(asked map[uint64]error) (node uint64, ok bool) {
	for ; len(p.voters) > 0; p.dropVoter() {
		if asked[p.voters[0]] == nil {
			return p.voters[0], true
		}
	}
	return 0, false
}

func (p *Part) dropVoter() { p.voters, p.refusals = p.voters[1:], 0 }
