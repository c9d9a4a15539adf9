package host

import (
	"errors"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/replica"
)

// Leaders hands over the ranges that this node leads. Its methods are safe for concurrent
// use.
type Leaders struct{ host *Host }

// Transfer has this node's replica, if it leads the range, hand it over to that of another
// node; 0: to any. done is called once, with nil when another leads. While this node does
// not lead the range nothing happens: the error says who does.
func (l Leaders) Transfer(rangeID, node uint64, done func(error)) {
	if !l.host.roster.has(rangeID) {
		done(&rangepb.Error{Kind: rangepb.NotLeader, RangeID: rangeID})
		return
	}
	l.host.Store.Post(rangeID, &replica.Transfer{Node: node, Done: func(err error) { done(l.host.errorOf(rangeID, err)) }})
}

// leavingAtOnce is how many ranges are handed over side by side. Writers wait for an
// election of theirs; were there thousands at once they would wait for all of them.
const leavingAtOnce = 64

// Leave hands over every range that this node leads, and returns how many have no heir. It goes
// over the ranges again until none was handed over, because some may have come meanwhile.
func (l Leaders) Leave(t *background.Task) (kept int) {
	l.host.leaving.Store(true)
	answers := make(chan error, leavingAtOnce)
	var arrived background.Signal
	for moved := 1; moved > 0; {
		moved, kept = 0, 0
		for waiting, underWay := l.host.Loaded(), 0; len(waiting)+underWay > 0; {
			switch {
			case t.Stopped(), kept >= leavingAtOnce && moved == 0: // or nobody takes any
				return kept
			case len(answers) > 0:
				underWay--
				var refused *rangepb.Error
				if err := <-answers; err == nil {
					moved++
				} else if !errors.As(err, &refused) || refused.Kind != rangepb.NotLeader {
					kept++
				}
			case len(waiting) > 0 && underWay < leavingAtOnce:
				l.Transfer(waiting[0], 0, func(err error) {
					answers <- err
					arrived.Notify()
				})
				waiting, underWay = waiting[1:], underWay+1
			default:
				t.Wait(&arrived, background.Forever)
			}
		}
	}
	return kept
}

// Leaving reports whether Leave was called: the node is about to end.
func (l Leaders) Leaving() bool { return l.host.leaving.Load() }
