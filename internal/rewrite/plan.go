// Package rewrite puts keys of a running cluster into an earlier state by ordinary writes, for an undo and
// for the restore of a prefix. A Plan is the preview, and a Writer carries it out.
package rewrite

import (
	"bytes"
	"encoding/binary"
)

// Action is what happens to a key.
type Action uint8

// The actions. Only the first three write.
const (
	Create Action = iota
	Change
	Delete
	// Keep leaves a key alone because it exists.
	Keep
	// LeaseEnded leaves out a key whose lease no longer exists.
	LeaseEnded
	// WrittenLater leaves out a key that was written after the changes that are undone.
	WrittenLater
	// Conflict leaves out a key that was written after the plan was made.
	Conflict
	// TooLarge leaves out a key that does not fit in a request together with its comparison.
	TooLarge
	actions
)

func (a Action) writes() bool { return a <= Delete }

// Step is the action for one key.
type Step struct {
	Action     Action
	Key, Value []byte
	Lease      int64
	// Seen is the key's mod revision when the plan was made, or 0 if the key was absent.
	Seen int64
}

// size estimates the bytes that a step adds to a request. Its comparison repeats the key.
func (s *Step) size() int { return 2*len(s.Key) + len(s.Value) }

// sampleKeys is how many keys of each action a Tally names.
const sampleKeys = 20

// Tally counts keys by action.
type Tally [actions]struct {
	Count int64
	// First are the first few keys.
	First [][]byte
}

func (t *Tally) add(action Action, key []byte) {
	of := &t[action]
	of.Count++
	if len(of.First) < sampleKeys {
		of.First = append(of.First, bytes.Clone(key))
	}
}

// Writes returns the number of keys that are created, changed or deleted.
func (t *Tally) Writes() int64 { return t[Create].Count + t[Change].Count + t[Delete].Count }

// Sorter holds records in bounded memory, as scratch.Sorter does.
type Sorter interface {
	Add(key, value []byte) error
	Each(visit func(key, value []byte) error) error
	Close() error
}

// Plan is a list of steps, at most one for each key. Its memory is that of its sorter.
type Plan struct {
	Tally Tally

	steps Sorter
	// writeBytes is the size of the steps that write.
	writeBytes int64
	row        []byte
}

// NewPlan returns an empty plan that owns a sorter. The caller closes it.
func NewPlan(steps Sorter) *Plan { return &Plan{steps: steps} }

// Close frees the sorter.
func (p *Plan) Close() error { return p.steps.Close() }

// A step's row is its action, lease and seen revision, and then its value.
const rowHeaderBytes = 1 + 8 + 8

// Add copies a step into the plan. It must not follow Each.
func (p *Plan) Add(s Step) error {
	p.Tally.add(s.Action, s.Key)
	p.row = append(p.row[:0], byte(s.Action))
	p.row = binary.BigEndian.AppendUint64(p.row, uint64(s.Lease))
	p.row = binary.BigEndian.AppendUint64(p.row, uint64(s.Seen))
	if s.Action.writes() {
		p.writeBytes += int64(s.size())
		p.row = append(p.row, s.Value...)
	}
	return p.steps.Add(s.Key, p.row)
}

// Each visits the steps in key order. A step's bytes are valid during the call.
func (p *Plan) Each(visit func(Step) error) error {
	return p.steps.Each(func(key, row []byte) error {
		return visit(Step{
			Action: Action(row[0]), Key: key, Value: row[rowHeaderBytes:],
			Lease: int64(binary.BigEndian.Uint64(row[1:])), Seen: int64(binary.BigEndian.Uint64(row[9:])),
		})
	})
}
