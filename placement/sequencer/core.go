package sequencer

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/hawser-kv/hawser/placement/control"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// core is what the Sequencer and its subjects share during one term.
type core struct {
	cfg   Config
	phase phase

	// committed is the driver's meta state, on which alone messages may depend (I6). proposed is a draft of it
	// with this term's proposals applied, by which requests are judged (R0). Revisions, ranges and leases are not
	// in the draft, but in bound, directory and leasing.
	committed, proposed *meta.State

	bound     bound
	directory directory
	sessions  sessions
	proposals proposals
	speech    speech
	changes   changes
	// control decides on members, placement and settings.
	control *control.Controller
	subjects
}

// Serving says whether S grants and answers.
func (c *core) Serving() bool { return c.phase == serving }

// toLeader sends a message to the leader of an open range, behind all earlier ones about the range.
func (c *core) toLeader(x *ledger, body placementpb.FromSequencerBody) {
	n := c.sessions.get(x.reg.node)
	c.speech.say(&x.outbox, n, c.speech.to(n, body), 0)
}

// unlatch tells the leader of an open range that the owner's latch is over.
func (c *core) unlatch(x *ledger, owner *placementpb.TxnID) {
	c.toLeader(x, &placementpb.FromSequencer_Unlatch{Unlatch: &placementpb.Unlatch{RangeId: x.id, Owner: owner}})
}

// decide gives a range its part of the entry that was just proposed. The leader gets it once that is
// committed, or with its next registration.
func (c *core) decide(x *ledger, entry *placementpb.Decided) {
	p := c.proposals.open()
	p.decided = append(p.decided, entry)
	x.decided, x.outbox.barrier = append(x.decided, decided{entry: entry}), c.proposals.newest
	if x.open {
		c.toLeader(x, &placementpb.FromSequencer_Decided{Decided: entry})
	}
}

// draft applies a command that has been judged to the proposed state.
func (c *core) draft(cmd placementpb.Command) {
	if _, err := c.proposed.Apply(0, 0, &placementpb.MetaCommand{Command: cmd}); err != nil {
		panic(fmt.Sprintf("sequencer: %v", err))
	}
}

// change drafts and proposes a command, and returns its barrier. Once it is committed, cuts carry the change to all
// nodes, ahead of the answers that then gives.
func (c *core) change(cmd placementpb.Command, then ...func()) uint64 {
	c.draft(cmd)
	return c.proposals.propose(cmd, append([]func(){c.changes.publish}, then...)...)
}

// unsent are the committed changes of a subject that cuts carry one by one, while some node's newest cut may lack them.
type unsent[T any] []numbered[T]

// numbered is a change with its number among all changes.
type numbered[T any] struct {
	number uint64
	change T
}

func (u *unsent[T]) add(number uint64, changes ...T) {
	for _, c := range changes {
		*u = append(*u, numbered[T]{number, c})
	}
}

// after returns the changes with a higher number.
func (u unsent[T]) after(number uint64) (changes []T) {
	for _, c := range u {
		if c.number > number {
			changes = append(changes, c.change)
		}
	}
	return changes
}

// forget drops the changes that no node's newest cut lacks.
func (u *unsent[T]) forget(sent uint64) {
	*u = slices.DeleteFunc(*u, func(c numbered[T]) bool { return c.number <= sent })
}

// sortedKeys returns the keys of the entries that match, ascending, so that no output depends on map order.
func sortedKeys[K cmp.Ordered, V any](m map[K]V, match func(V) bool) (keys []K) {
	// In any order: sorted below.
	for k, v := range m {
		if match(v) {
			keys = append(keys, k)
		}
	}
	slices.Sort(keys)
	return keys
}
