package grpcsource

import (
	"context"
	"errors"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/follow"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/followwire"
)

// IsFenced reports whether the source's fence rejected a request, which then had no effect.
func IsFenced(err error, sourceIsHawser bool) bool {
	if sourceIsHawser {
		return errors.Is(err, followwire.ErrFenced)
	}
	return errors.Is(err, rpctypes.ErrGRPCCorrupt)
}

// Fence raises a CORRUPT alarm in etcd, with the token as its member ID.
func (s *source) Fence(t *background.Task, token uint64) error {
	if s.hawser {
		return s.fenceHawser(t, &adminpb.FenceRequest{Token: token})
	}
	if _, err := s.alarm(t, pb.AlarmRequest_ACTIVATE, token); err != nil {
		return err
	}
	// Not every server that speaks etcd's API honours the alarm. No lease has the ID 0.
	_, err := call(t, s.member, callTimeout, func(ctx context.Context) (struct{}, error) {
		_, err := pb.NewLeaseClient(s.conn).LeaseRevoke(ctx, &pb.LeaseRevokeRequest{})
		switch {
		case IsFenced(err, false):
			err = nil
		case err == nil, status.Code(err) == codes.NotFound:
			err = fmt.Errorf("it accepts writes despite its %v alarm", pb.AlarmType_CORRUPT)
		}
		return struct{}{}, err
	})
	return err
}

func (s *source) Release(t *background.Task, token uint64) error {
	if s.hawser {
		return s.fenceHawser(t, &adminpb.FenceRequest{Token: token, Release: true})
	}
	_, err := s.alarm(t, pb.AlarmRequest_DEACTIVATE, token)
	return err
}

func (s *source) Fences(t *background.Task) (tokens []uint64, err error) {
	if s.hawser {
		return call(t, s.member, callTimeout, s.hawserFences)
	}
	resp, err := s.alarm(t, pb.AlarmRequest_GET, 0)
	for _, a := range resp.GetAlarms() {
		if a.Alarm == pb.AlarmType_CORRUPT {
			tokens = append(tokens, a.MemberID)
		}
	}
	return tokens, err
}

func (s *source) alarm(t *background.Task, action pb.AlarmRequest_AlarmAction, token uint64) (*pb.AlarmResponse, error) {
	return send(t, s.member, callTimeout, pb.NewMaintenanceClient(s.conn).Alarm, &pb.AlarmRequest{Action: action, Alarm: pb.AlarmType_CORRUPT, MemberID: token})
}

func (s *source) fenceHawser(t *background.Task, r *adminpb.FenceRequest) error {
	_, err := send(t, s.member, callTimeout, adminpb.NewFollowClient(s.conn).Fence, r)
	return err
}

func (s *source) hawserFences(ctx context.Context) ([]uint64, error) {
	st, err := s.followStatus(ctx)
	switch {
	case err != nil:
		return nil, err
	case st.Phase == adminpb.FollowPhase_FOLLOW_PHASE_FENCED:
		return []uint64{st.FenceToken}, nil
	case st.Phase != adminpb.FollowPhase_FOLLOW_PHASE_NONE:
		return nil, follow.ErrSourceFollows
	}
	return nil, nil
}
