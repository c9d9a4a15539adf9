package replica

import (
	"cmp"
	"fmt"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

// LoggedCommand is a command of a range's log, as recovery reads it.
type LoggedCommand struct {
	// Epoch is that of the span for which the command was evaluated.
	Epoch    uint64
	Revision int64
	// Effects are encoded by mvcc, and nil if the command writes nothing. A transaction may have
	// a reference to a deposit instead.
	Effects []byte
	// Deposit is an encoded deposit, if the command does nothing but make it.
	Deposit []byte
	// MetaIndex is that of the deciding entry, or 0 if the range alone decided.
	MetaIndex uint64
	// Becomes is the range's next descriptor if the command changes its span.
	Becomes *rangepb.RangeDescriptor
}

// DecodeEntry returns the commands of a Raft entry of the given term. They alias data. An entry that
// apply ignores has none, and discards of deposits are left out.
func DecodeEntry(term uint64, data []byte) (commands []LoggedCommand, err error) {
	if len(data) == 0 {
		return nil, nil
	}
	e, err := openEntry(data)
	for err == nil && e.term == term {
		var c command
		var ok bool
		if c, ok, err = e.next(); !ok {
			break
		}
		logged := LoggedCommand{
			Epoch: e.epoch, Revision: c.revision, Effects: c.effects, MetaIndex: c.metaIndex,
			Becomes: cmp.Or(c.split.GetLeft(), c.merge.GetMerged()),
		}
		if c.kind == commandDeposit {
			logged.Deposit = c.deposit.Append(nil)
		}
		if c.kind != commandDiscard {
			commands = append(commands, logged)
		}
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	return commands, nil
}
