package follow

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/follow/load"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/internal/tenancy/importmark"
	"github.com/hawser-kv/hawser/internal/tenancy/leaseowner"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// clusterTarget is the whole cluster as a follower (R14).
type clusterTarget struct{}

func (clusterTarget) configure(settings *adminpb.FollowSource) { settings.SmallBuffers = false }

// checkStart refuses to make this cluster the copy of a tenant if it has tenants itself, because it keeps its own users.
func (clusterTarget) checkStart(_ *background.Task, a *Admin, c *candidate) (release func(), _ error) {
	if c.Host != 0 && a.cfg.users().Tenants().Len() > 0 {
		return nil, refuse("the source is a tenant, and this cluster has tenants of its own; move it into one with `hawser tenant follow`")
	}
	return func() {}, nil
}

func (clusterTarget) admit(t *background.Task, a *Admin, d *draft, c *candidate) ([]risk.Risk, error) {
	risks, err := a.admit(t, d, c)
	if err != nil {
		return nil, err
	}
	if c.revision < c.before.Revision {
		return nil, refuse("%v", restored(c.revision, c.before.Revision))
	}
	return append(risks, a.accessRisks(c)...), nil
}

func (clusterTarget) mayPromote(*draft) error { return nil }

func (clusterTarget) force(t *background.Task, a *Admin, r *adminpb.PromoteRequest) (*adminpb.FollowStatus, error) {
	return a.force(t, cmp.Or(r.BumpRevision, DefaultBump), r.AllowExposedKeys)
}

func (clusterTarget) stop(t *background.Task, a *Admin, _ bool) (*adminpb.FollowStatus, error) {
	return a.stopCluster(t)
}

func (clusterTarget) fence(t *background.Task, a *Admin, r *adminpb.FenceRequest) (*adminpb.FollowStatus, error) {
	return a.fenceCluster(t, r)
}

func (clusterTarget) describe(*adminpb.FollowStatus, *placementpb.FollowState) {}

func (clusterTarget) retired(*placementpb.FollowState) bool { return false }

func (clusterTarget) newCopy(s *session, writer *ingest.Writer) localCopy {
	return clusterCopy{writer, s}
}

// clusterCopy has the source's whole history, and its users. It has no neighbours, and so never rests.
type clusterCopy struct {
	*ingest.Writer
	s *session
}

func (c clusterCopy) Range(t *background.Task, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	return c.s.Config.Range(t, r)
}

func (clusterCopy) open(*background.Task) error        { return nil }
func (clusterCopy) checkSource(*background.Task) error { return nil }
func (clusterCopy) beforeLoad(*background.Task) error  { return nil }
func (clusterCopy) takeSnapshot(*load.Snapshot) error  { return nil }

// checkShown finds the keys that release 0.6.0 has copied, here or at the source, without their source revisions (R18).
func (c clusterCopy) checkShown(ours, theirs []*mvccpb.KeyValue) error {
	for i, kv := range ours {
		if importmark.Shown(kv) == importmark.Shown(theirs[i]) {
			continue
		}
		if t := leaseowner.TenantAt(c.s.tenants(), kv.Key); t.GetSourceRevisions() {
			return fmt.Errorf("tenant %q would see other mod revisions here than at the source, because release 0.6.0 has "+
				"copied its import without them; follow the source from an empty cluster, and promote that one", t.Name)
		}
	}
	return nil
}

func (c clusterCopy) load(t *background.Task, snapshot *load.Snapshot, opts load.Options) error {
	err := load.Load(t, c.s.Cluster, c.Writer, snapshot, opts)
	if _, isLoss := errors.AsType[*load.LossError](err); snapshot.Lineage == load.Restored && errors.Is(err, ingest.ErrDiverged) && !isLoss {
		return fmt.Errorf("%w, so the source was restored or replaced", err)
	}
	return err
}

func (c clusterCopy) storeAuth(t *background.Task, auth load.Auth) (changed bool, _ error) {
	return c.s.replaceUsers(t, c.Writer, auth)
}

func (c clusterCopy) authIsCurrent(t *background.Task) (known, current bool, _ error) {
	return c.s.hasSourceUsers(t)
}

func (c clusterCopy) compact(t *background.Task, compacted int64) (int64, error) {
	return c.s.copyCompaction(t, c.Writer, compacted)
}

func (clusterCopy) awaitLoadTurn(*background.Task) (end func(), _ error) { return func() {}, nil }
func (clusterCopy) pacer(*background.Task) (rest func())                 { return func() {} }

func (c clusterCopy) gather(t *background.Task, since time.Time) {
	if !c.servesReads() {
		c.s.pause(t, batchInterval-t.Now().Sub(since))
	}
}

func (c clusterCopy) servesReads() bool { return c.s.first.State.Forward }

func (clusterCopy) saw(int64, Changes)        {}
func (clusterCopy) report(*draft)             {}
func (clusterCopy) reported(*background.Task) {}
func (clusterCopy) promoted(*draft, int64)    {}

// startOverAdvice ends the reason of a halt from which no load is known to lead out.
const startOverAdvice = "follow the source from an empty cluster"

// isContradicted reports whether a cluster has halted because the source has another version of a key in the copy's own
// revisions. No load can undo that.
func isContradicted(record *adminpb.FollowRecord) bool {
	return strings.Contains(record.Halted, ingest.ErrDiverged.Error()) && strings.HasSuffix(record.Halted, startOverAdvice)
}

// halt records the ways out. A cluster cannot take back a revision, so it can give up only the changes that a load
// can undo with later ones.
func (clusterCopy) halt(d *draft, cause error) {
	d.record.Halted, d.record.KeysAtRisk = storable(cause.Error()), 0
	if errors.Is(cause, load.ErrLostWrites) || errors.Is(cause, ingest.ErrTooLarge) { // They name their own way out.
		return
	}
	d.record.Diverged = true
	giveUp := startOverAdvice
	if loss, ok := errors.AsType[*load.LossError](cause); ok {
		d.record.KeysAtRisk, giveUp = loss.Keys, "repeat `hawser follow start` with --discard"
	}
	d.record.Halted += "; " + keepAdvice + "; to give it up, " + giveUp
}
