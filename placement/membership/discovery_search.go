package membership

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// The code in discovery_*.go asks nodes that are known only by their peer URLs which cluster they belong to.
// [Ask.Search] is the loop. With it a new member finds its seat ([FindSeat]), a stopped one learns whether
// its cluster runs ([MajorityRuns]), and a standalone proxy finds and keeps its cluster ([Find]).

// searchTimeouts is for how many election timeouts a new node or proxy looks for its cluster.
const searchTimeouts = 5

// ErrOtherRelease is the error of an Ask for a node that runs, and whose release cannot describe it to this one.
var ErrOtherRelease = errors.New("it runs another release, or this is a client URL")

// Ask returns the description that the node at some peer URLs gives, with a valid member list. It uses a
// new connection, so that names are resolved again, and gives up by itself if the node is silent. Its error names the URLs.
type Ask func(t *background.Task, urls []string) (*placementpb.MemberDescription, error)

// Answer is the last word of one node: a description or an error. It has neither while Asks is 0.
type Answer struct {
	*placementpb.MemberDescription
	Err error
	// Asks counts the questions to the node that have ended.
	Asks int
}

// Search asks all targets at once, and each anew after a pause for as long as again accepts its answer. So a
// silent node delays no other. It returns the answers in the order of the targets, once they are enough, no
// question is left, or t has stopped. A question in flight then runs on until it gives up or t's group stops.
func (ask Ask) Search(t *background.Task, targets [][]string, pause time.Duration, again func(Answer) bool, enough func([]Answer) bool) []Answer {
	var (
		mu      sync.Mutex
		answers = make([]Answer, len(targets))
		// open counts the targets that are still asked.
		open    = len(targets)
		arrived background.Signal
		over    atomic.Bool
	)
	defer over.Store(true)
	for i, urls := range targets {
		t.Group().Go(func(t *background.Task) {
			for asks := 1; ; asks++ {
				a := Answer{Asks: asks}
				a.MemberDescription, a.Err = ask(t, urls)
				last := !again(a)
				mu.Lock()
				if answers[i] = a; last {
					open--
				}
				mu.Unlock()
				arrived.Notify()
				if last || !t.Sleep(pause) || over.Load() {
					return
				}
			}
		})
	}
	for {
		mu.Lock()
		now, ended := slices.Clone(answers), open == 0
		mu.Unlock()
		if enough(now) || ended || !t.Wait(&arrived, background.Forever) {
			return now
		}
	}
}

// Once is a Search that asks each target once, and waits for all.
func (ask Ask) Once(t *background.Task, targets [][]string) []Answer {
	return ask.Search(t, targets, 0, func(Answer) bool { return false }, func([]Answer) bool { return false })
}

// URLsOf returns the targets that some members are.
func URLsOf(members []*placementpb.Node) (targets [][]string) {
	for _, m := range members {
		targets = append(targets, m.PeerUrls)
	}
	return targets
}

// failures joins the errors of the answers.
func failures(answers []Answer) (all error) {
	for _, a := range answers {
		all = errors.Join(all, a.Err)
	}
	return all
}
