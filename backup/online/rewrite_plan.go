package online

import (
	"bytes"
	"encoding/binary"
	"slices"

	"github.com/hawser-kv/hawser/internal/kube"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/internal/scratch"
)

// Action is what happens to a key.
type Action uint8

// The actions. Only the first three write.
const (
	ActionCreate Action = iota
	ActionChange
	ActionDelete
	// ActionKeep leaves a key alone because it exists.
	ActionKeep
	// WrittenLater leaves alone a key that was written after the changes that are undone.
	WrittenLater
	// Expired leaves out a Kubernetes object, such as an Event, whose time to live is over.
	Expired
	// LeaseEnded leaves out any other key whose lease no longer exists.
	LeaseEnded
	// UnknownAuthor leaves out a key with a change that may or may not be one of those to undo.
	UnknownAuthor
	// NotKept leaves out a Kubernetes object of which only versions from during its deletion are kept.
	NotKept
	// Unusable leaves out a Kubernetes object that the API server could not read, or that lacks its namespace or owners.
	Unusable
	// NeedsKubectl leaves alone a live Kubernetes object that would have to be deleted, or changed as no user may.
	NeedsKubectl
	// Conflict leaves out a key that was written after the plan was made.
	Conflict
	// TooLarge leaves out a key that does not fit in a request together with its comparison.
	TooLarge
	actions
)

// Writes reports whether the action changes its key.
func (a Action) Writes() bool { return a <= ActionDelete }

// IsFailure reports whether the action leaves out a key that the user has asked for.
func (a Action) IsFailure() bool { return a >= LeaseEnded }

// Step is the action for one key.
type Step struct {
	Action     Action
	Key, Value []byte
	Lease      int64
	// Seen is the key's mod revision when the plan was made, or 0 if the key was absent.
	Seen int64

	object objectMark
}

// IsObject reports whether a step of a plan writes or deletes a Kubernetes object.
func (s *Step) IsObject() bool { return s.object.node != 0 }

// sampleKeys is how many keys of each action a Tally names, unless it names all.
const sampleKeys = 20

// Tally counts keys by action.
type Tally [actions]struct {
	Count int64
	// First are the first few keys, or all.
	First [][]byte
}

func (t *Tally) add(action Action, key []byte, namesAll bool) {
	of := &t[action]
	of.Count++
	if namesAll || len(of.First) < sampleKeys {
		of.First = append(of.First, bytes.Clone(key))
	}
}

func (t *Tally) remove(action Action, key []byte) {
	t[action].Count--
	t[action].First = slices.DeleteFunc(t[action].First, func(other []byte) bool { return bytes.Equal(key, other) })
}

// IsEmpty reports whether no key has any action.
func (t *Tally) IsEmpty() bool {
	for _, of := range t {
		if of.Count > 0 {
			return false
		}
	}
	return true
}

// Writes returns the number of keys that are created, changed or deleted.
func (t *Tally) Writes() int64 {
	return t[ActionCreate].Count + t[ActionChange].Count + t[ActionDelete].Count
}

// Rewrite is the plan that a Rewriter carries out: a list of steps, at most one for each key. It keeps them in a
// sorter, and in memory only how Kubernetes' objects depend on each other.
type Rewrite struct {
	Tally Tally

	space    scratch.Space
	steps    *scratch.Sorter
	namesAll bool
	objects  graph
	// plain is the transaction that would write all other keys.
	plain wholeTxn
	row   []byte
}

// NewRewrite returns an empty plan, which the caller closes. With namesAll, its tally and that of its result
// hold every key.
func NewRewrite(space scratch.Space, namesAll bool) *Rewrite {
	return &Rewrite{space: space, steps: scratch.NewSorter(space, scratch.DefaultSortBytes), namesAll: namesAll, objects: graph{named: map[name][]nodeID{}}}
}

// Close frees the sorter.
func (p *Rewrite) Close() error { return p.steps.Close() }

// Add copies a step into the plan. present is the value that the step replaces or deletes. Add must not follow Each.
func (p *Rewrite) Add(s Step, present []byte) error {
	if s.Action == LeaseEnded {
		if _, isObject := kube.Recognize(s.Value); isObject {
			s.Action = Expired
		}
	}
	p.Tally.add(s.Action, s.Key, p.namesAll)
	if !s.Action.Writes() {
		s.Value = nil
	} else if s.object = p.objects.add(&s, present); !s.IsObject() {
		p.plain.add(&s)
	}
	p.row = s.appendRow(p.row[:0])
	return p.steps.Add(s.Key, p.row)
}

// Each visits the steps in key order. A step's bytes are valid during the call.
func (p *Rewrite) Each(visit func(Step) error) error {
	return p.steps.Each(func(key, row []byte) error { return visit(stepOf(key, row)) })
}

// FitsOneRevision reports whether a server with the default limits accepts the plan as one transaction.
func (p *Rewrite) FitsOneRevision() bool {
	return p.plain.fits() && (len(p.objects.nodes) == 0 || p.Tally.Writes() == 1)
}

// EncryptionRisks returns the risk, if any, of writing objects that cannot be read.
func (p *Rewrite) EncryptionRisks(accepted bool) []risk.Risk {
	if p.objects.encrypted == 0 {
		return nil
	}
	return []risk.Risk{risk.New(risk.AllowEncryptedObjects, accepted,
		"some Kubernetes objects are encrypted (%d), such as %.200q. They return exactly as they were at the chosen revision, unchecked: Kubernetes may "+
			"delete them again, repeat work that was finished since, or fail to read them. Choose the last revision before any of them was deleted, "+
			"stop every kube-controller-manager first, and start it when this command is done",
		p.objects.encrypted, p.objects.firstEncrypted)}
}

// A step's row is its action, lease, seen revision and object mark, and then its value.
const rowHeaderBytes = 1 + 8 + 8 + 4 + 2

func (s *Step) appendRow(row []byte) []byte {
	row = append(row, byte(s.Action))
	row = binary.BigEndian.AppendUint64(row, uint64(s.Lease))
	row = binary.BigEndian.AppendUint64(row, uint64(s.Seen))
	row = binary.BigEndian.AppendUint32(row, uint32(s.object.node))
	return append(append(row, bit(s.object.supplants), bit(s.object.isEnding)), s.Value...)
}

func bit(set bool) byte {
	if set {
		return 1
	}
	return 0
}

func stepOf(key, row []byte) Step {
	return Step{
		Action: Action(row[0]), Key: key, Value: row[rowHeaderBytes:],
		Lease: int64(binary.BigEndian.Uint64(row[1:])), Seen: int64(binary.BigEndian.Uint64(row[9:])),
		object: objectMark{node: nodeID(binary.BigEndian.Uint32(row[17:])), supplants: row[21] == 1, isEnding: row[22] == 1},
	}
}
