package follow

import (
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/follow/errkind"
	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/follow/load"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/clock"
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/standby"
)

// Options are the parts in which a server and the simulation differ.
type Options struct {
	// Dial checks the settings and does not wait.
	Dial func(*adminpb.FollowSource) (Source, error)
	// NoTasks starts no follower task, for a test that writes the copy itself or has no source.
	NoTasks bool
	// Load has no Progress: the follower sets its own.
	Load load.Options
	// PageKeys bounds a page of the comparison. 0 means 4,096.
	PageKeys int64
	// BatchChanges is ingest.ClusterConfig.BatchChanges.
	BatchChanges int
	// WatchRevisions is how many revisions etcd sends at a time to a watcher that is behind. 0 means 1,000.
	WatchRevisions int64
	// OpenURL is an address at which this server admits clients without a certificate, or empty.
	OpenURL string
	// MoveBytes is the memory for the buffers of tenants' moves, and so limits how many may be open. 0 means no limit.
	MoveBytes int64
}

// Config connects the follower task and Admin to their node.
type Config struct {
	Options
	ClusterID, NodeID uint64
	Cluster           *ingest.Cluster
	// Leads reports whether this node is the sequencer's.
	Leads func() bool
	// Changed reports whether this cluster has, or may have had, an event above after, up to through.
	Changed func(t *background.Task, after, through int64) (bool, error)
	// Users returns this node's auth state, which is current after a call of Cluster.
	Users func() *auth.State
	// Date converts a time of this server to the date on which the cluster agrees.
	Date func(time.Time) time.Time
	// Dates returns those of this cluster's revisions. The last one is the present.
	Dates func(*background.Task) (clock.Marks, error)
	// Placement returns the planner's view of this cluster.
	Placement func(*background.Task) (*placementpb.PlacementStatus, error)
	// ClientURLs returns those that the members advertise.
	ClientURLs func() []string
	Logger     *zap.Logger
}

// date returns the time for the follow state, which other servers and later sessions read.
func (c *Config) date(t *background.Task) time.Time { return c.Date(t.Now()) }

// connect returns an identified source, which the caller closes.
func (c *Config) connect(t *background.Task, settings *adminpb.FollowSource) (Source, standby.SourceIdentity, error) {
	source, err := c.Dial(settings)
	if err != nil {
		return nil, standby.SourceIdentity{}, errkind.Invalid("%v", err)
	}
	id, err := source.Identify(t)
	if err != nil {
		source.Close()
		return nil, standby.SourceIdentity{}, err
	}
	return source, id, nil
}

// checkWritable rejects a source that does not decide its own history.
func checkWritable(id standby.SourceIdentity) error {
	if phase := id.Status.GetPhase(); phase != adminpb.FollowPhase_FOLLOW_PHASE_NONE && phase != adminpb.FollowPhase_FOLLOW_PHASE_FENCED {
		if id.Host != 0 { // A tenant is not told of which cluster.
			return ErrSourceFollows
		}
		return fmt.Errorf("%w, of cluster %x: follow that cluster instead", ErrSourceFollows, id.Status.SourceClusterId)
	}
	return nil
}

// promotedFrom returns the promotion by which the source took the place of a cluster, or nil.
func promotedFrom(id standby.SourceIdentity, clusterID uint64) *adminpb.FollowPromotion {
	if p := id.Status.GetPromotion(); p.GetStep() == adminpb.FollowPromotion_STEP_DONE && p.SourceClusterId == clusterID {
		return p
	}
	return nil
}
