package follow

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/clock"
)

// Target is what a session copies its source into. This package has the one for a whole cluster (R14). A target
// composes three phases from the exported methods of Session and Attempt, and adds the work that only it has.
type Target interface {
	// LoadCopy makes the copy one that the source's stream can continue. witnessed means that the stream's first
	// revision needs no check.
	//
	// It calls Prepare and then ReplayBacklog. A load calls HoldForLoad, perhaps CheckWholeCopy and WatchAhead, and
	// then LoadWith and BeginWriting. A replay calls ReplaySnapshot.
	LoadCopy(*background.Task) (witnessed bool, _ error)
	// Apply calls GoLive and then ApplyStream, and passes each batch to Commit, until the session ends.
	Apply(t *background.Task, witnessed bool) error
	// Promote runs an attempt from its step to its commit.
	Promote(*background.Task, *Attempt) error

	// Pacer returns what a task calls between the steps of a download or a comparison.
	Pacer(*background.Task) (rest func())
	// SourceDates returns the dates of the source's revisions that count for a forced promotion.
	SourceDates(*background.Task) (clock.Marks, error)
	// AddToReport adds the target's own progress to a draft that has the session's.
	AddToReport(*Draft)
	// ExplainHalt records why following has halted, and what the operator can do.
	ExplainHalt(d *Draft, cause error)
}

// Copy is a target's keys and leases, as a session reads and writes them. Its revisions are the source's. The methods
// are those of ingest.Writer.
type Copy interface {
	Revision() int64
	Range(t *background.Task, r *pb.RangeRequest) (*pb.RangeResponse, error)
	Apply(t *background.Task, events []*mvccpb.Event, through int64) error
	Leases(t *background.Task) (all []ingest.Lease, asOf int64, err error)
	SetLeases(t *background.Task, leases []ingest.Lease) error
	DropLeases(t *background.Task, ids []int64, asOf int64) error
}

// NewTarget returns the target of a session that has just taken over with a writer. The session has no source yet.
type NewTarget func(*Session, *ingest.Writer) (Target, Copy)
