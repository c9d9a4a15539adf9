package follow

import (
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/follow/load"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// target is what follows a source: the whole cluster (R14), or one of its tenants (R19). It has all the rules in
// which the two differ. Its methods that take an Admin carry out or check that Admin's requests.
type target interface {
	// configure completes the settings for a connection to the source.
	configure(*adminpb.FollowSource)
	// checkStart refuses a source that does not suit the target. Otherwise release must follow the start.
	checkStart(*background.Task, *Admin, *candidate) (release func(), _ error)
	// admit checks that the target's history is a prefix of the source's. It gives the draft a new record if the source is new,
	// and returns the risks of the start.
	admit(*background.Task, *Admin, *draft, *candidate) ([]risk.Risk, error)
	// mayPromote refuses a promotion before the rules that all targets share do.
	mayPromote(*draft) error
	force(*background.Task, *Admin, *adminpb.PromoteRequest) (*adminpb.FollowStatus, error)
	stop(t *background.Task, a *Admin, discard bool) (*adminpb.FollowStatus, error)
	fence(*background.Task, *Admin, *adminpb.FenceRequest) (*adminpb.FollowStatus, error)
	// describe completes the status of a state.
	describe(*adminpb.FollowStatus, *placementpb.FollowState)

	// retired reports whether the follower task ends in a state.
	retired(*placementpb.FollowState) bool
	// newCopy returns the copy of a session that has taken over with a writer.
	newCopy(*session, *ingest.Writer) localCopy
}

// candidate is a source with which a start is requested.
type candidate struct {
	Identity
	source  Source
	request *adminpb.StartFollowingRequest
	// revision is the source's, and before the target's state at the time of the request.
	revision int64
	before   ingest.Status
	marks    Marks
}

// localCopy is a target as one session reads and writes it. Its revisions are the source's. The exported methods
// are those of ingest.Writer.
type localCopy interface {
	Revision() int64
	Apply(t *background.Task, events []*mvccpb.Event, through int64) error
	Leases(t *background.Task) (all []ingest.Lease, asOf int64, err error)
	SetLeases(t *background.Task, leases []ingest.Lease) error
	DropLeases(t *background.Task, ids []int64, asOf int64) error
	Range(*background.Task, *pb.RangeRequest) (*pb.RangeResponse, error)

	// open precedes all other calls but Revision, once the source is identified.
	open(*background.Task) error
	// checkSource refuses a source that has become unfit, before a promotion.
	checkSource(*background.Task) error
	// checkShown refuses a promotion after which a tenant would see other mod revisions than at the source. It takes
	// the same keys as the copy and the source have them.
	checkShown(ours, theirs []*mvccpb.KeyValue) error
	// beforeLoad precedes the download for a load. It may open the session's stream.
	beforeLoad(*background.Task) error
	// takeSnapshot sees a snapshot before it is loaded, and may change it.
	takeSnapshot(*load.Snapshot) error
	load(*background.Task, *load.Snapshot, load.Options) error
	// storeAuth replaces the users and roles with those of a snapshot.
	storeAuth(*background.Task, load.Auth) (changed bool, _ error)
	// authIsCurrent reports whether the source can tell, and if so whether the copy has all the users that it needs.
	authIsCurrent(*background.Task) (known, current bool, _ error)
	// compact removes history after the source has. It takes and returns the last revision at which the source has compacted all keys.
	compact(t *background.Task, compacted int64) (int64, error)

	// awaitLoadTurn returns when a snapshot may be fetched.
	awaitLoadTurn(*background.Task) (end func(), _ error)
	// pacer returns the function to call between two steps of bulk work.
	pacer(*background.Task) (rest func())
	// gather lets the next batch of changes gather, from a time on.
	gather(t *background.Task, since time.Time)
	// servesReads reports whether clients' linearizable reads wait for the copy.
	servesReads() bool

	// saw takes all changes of the stream, which begins at the revision from.
	saw(from int64, changes Changes)
	// report, halt and promoted add to the draft of a report, of a halt, and of the end of a promotion at the source's
	// last revision. reported follows a report.
	report(*draft)
	reported(*background.Task)
	halt(d *draft, cause error)
	promoted(d *draft, final int64)
}
