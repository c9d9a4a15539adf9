package follow

import (
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/clock"
)

// target is what a session copies its source into: the whole cluster (R14), or one of its tenants (R19). Each
// composes the three phases from the session's steps, and adds the work that only it has.
type target interface {
	// load makes the copy one that the source's stream can continue. witnessed means that the stream's first
	// revision needs no check.
	load(*background.Task) (witnessed bool, _ error)
	// apply starts the polls, and applies the stream until the session ends.
	apply(t *background.Task, witnessed bool) error
	// promote runs an attempt from its step to its commit.
	promote(*background.Task, *attempt) error

	// pacer returns what a task calls between the steps of a download or a comparison.
	pacer(*background.Task) (rest func())
	// sourceDates returns the dates of the source's revisions that count for a forced promotion.
	sourceDates(*background.Task) (clock.Marks, error)
	// fillReport puts the session's progress in a draft.
	fillReport(*background.Task, *draft)
	// explainHalt records why following has halted, and what the operator can do.
	explainHalt(d *draft, cause error)
}

// writer changes a target's keys and leases. Its revisions are the source's. See ingest.Writer.
type writer interface {
	Revision() int64
	Apply(t *background.Task, events []*mvccpb.Event, through int64) error
	Leases(t *background.Task) (all []ingest.Lease, asOf int64, err error)
	SetLeases(t *background.Task, leases []ingest.Lease) error
	DropLeases(t *background.Task, ids []int64, asOf int64) error
}
