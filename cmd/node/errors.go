package node

import (
	"errors"
	"fmt"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/host"
	"github.com/hawser-kv/hawser/range/raftgroup"
)

// isDamage reports whether err says that what is on the disk is not what was
// written. Every package has its own error for that, with which it marks no shortage.
func isDamage(err error) bool {
	return host.IsDamage(err) || errors.As(err, new(*meta.CorruptError))
}

// explain adds to an error of reading a part of the data directory which
// directory and part it is, and what to do where the user can do something.
func (s *storage) explain(part string, err error) error {
	switch {
	case err == nil:
		return nil
	case durable.IsNewer(err):
		return fmt.Errorf("%s: %w: %s: %w", s.engine.Dir(), engine.ErrNewerFormat, part, err)
	case errors.Is(err, raftgroup.ErrLostEntries):
		return olderCopyError(s.engine.Dir(), fmt.Errorf("%s: %w", part, err))
	case isDamage(err):
		return fmt.Errorf("%s: %w: %s: %w", s.engine.Dir(), engine.ErrDamaged, part, err)
	}
	return fmt.Errorf("%s: %s: %w", s.engine.Dir(), part, err)
}

var errSessionReused = errors.New("the sequencer has seen a later start of this member")

// olderCopyError explains evidence that a member has forgotten what it once had on disk.
func olderCopyError(dir string, evidence error) error {
	return fmt.Errorf("%s: the data directory is an older copy, or its disk has lost synced writes (%w): "+
		"start the member with its newest directory, or replace it with `etcdctl member remove` and `etcdctl member add`", dir, evidence)
}

// WasRemoved reports whether a node has ended because its member was removed from the cluster.
func WasRemoved(err error) bool { return errors.As(err, new(membership.RemovedError)) }
