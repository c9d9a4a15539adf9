package admin

import (
	"context"
	"iter"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// surveyor finds out the state of the cluster, for its status, its map of ranges and its metrics.
type surveyor struct {
	clusterID      uint64
	planner        *plannerClient
	router         confirmedDirectory
	cluster        surveyedCluster
	members        Members
	version        ClusterVersion
	leader         func() uint64
	alarms         func() []*pb.AlarmMember
	requestTimeout time.Duration
}

// surveyedCluster is the part of Cluster that a survey reads.
type surveyedCluster interface {
	loadSource
	clusterClock
	MetaVoters() []uint64
	BackupState() *placementpb.BackupState
	FollowStatus() *adminpb.FollowStatus
	OpenMoves() iter.Seq2[*placementpb.Tenant, *adminpb.FollowStatus]
}

// survey collects a view of the cluster, for a caller who is already authorized. withRanges adds
// the planner's figures of every range.
func (s *surveyor) survey(ctx context.Context, withRanges bool) (*clusterView, error) {
	asking, cancel := halfDeadline(ctx, answerTimeout)
	defer cancel()
	asking, cancel = context.WithTimeout(asking, s.requestTimeout)
	defer cancel()
	v := clusterView{id: s.clusterID}
	var calls sync.WaitGroup
	calls.Go(func() { v.loads = askLoads(ctx, s.cluster) })
	calls.Go(func() {
		_, err := s.router.Confirm(asking, placementpb.Unchecked)
		v.quorum = err == nil
	})
	calls.Go(func() {
		result, err := s.members.Change(asking, &placementpb.MemberRequest{Permit: placementpb.Unchecked})
		if err == nil && !result.Refused {
			v.memberJobs = result
		}
	})
	calls.Go(func() { v.planner, _ = s.planner.read(asking, withRanges) }) // What fails stays unknown.
	calls.Wait()
	d, err := directoryOf(s.router)
	if err != nil {
		return nil, err
	}
	v.ranges = d.All()
	v.nodes = s.members.List()
	v.metaVoters = s.cluster.MetaVoters()
	v.alarms = s.alarms()
	v.backup = s.backupStatus()
	v.version = s.version.Current()
	if st := s.cluster.FollowStatus(); st.GetPhase() != adminpb.FollowPhase_FOLLOW_PHASE_NONE {
		st.Stale = !v.quorum
		v.follow = st
	}
	for t, st := range s.cluster.OpenMoves() {
		v.moves = append(v.moves, &adminpb.TenantMove{Tenant: t.Name, Status: st})
	}
	if v.quorum {
		v.sequencer = s.leader()
	}
	return &v, nil
}
