package sequencer

import (
	"cmp"
	"slices"

	"github.com/hawser-kv/hawser/placement/control"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// core is what the Sequencer and its subjects share during one term.
type core struct {
	cfg   Config
	phase phase

	bound     bound
	directory directory
	sessions  sessions
	proposals proposals
	speech    speech
	changes   changes
	// control decides on members, placement and settings.
	control *control.Controller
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
	p.ledgers, p.decided = append(p.ledgers, x), append(p.decided, entry)
	x.decided, x.outbox.barrier = append(x.decided, decided{entry: entry}), c.proposals.newest
	if x.open {
		c.toLeader(x, &placementpb.FromSequencer_Decided{Decided: entry})
	}
}

// replicated is a part of the meta state that cuts carry whole. Requests are judged by the proposed
// value (R0), and nodes are told only the committed one (I6). Values are immutable.
type replicated[T any] struct {
	proposed, committed T
	// barrier is the number of the newest proposal that changes it.
	barrier uint64
	// changed numbers the newest committed change among all changes.
	changed uint64
}

func stored[T any](value T) replicated[T] { return replicated[T]{proposed: value, committed: value} }

// commit takes a committed value, which the next Ready sends to all nodes.
func (r *replicated[T]) commit(value T, c *changes) { r.committed, r.changed = value, c.publish() }

// belongsIn reports whether a cut must have the value. after is the newest change in the node's last cut.
func (r *replicated[T]) belongsIn(cut *placementpb.Cut, after uint64) bool {
	return cut.First || r.changed > after
}

// forCut returns the committed value if it belongs in a cut, and otherwise the zero value.
func (r *replicated[T]) forCut(cut *placementpb.Cut, after uint64) (value T) {
	if r.belongsIn(cut, after) {
		value = r.committed
	}
	return value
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
