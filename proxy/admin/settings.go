package admin

import (
	"cmp"
	"context"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// settingsService shows and changes the cluster settings.
type settingsService struct {
	access         Access
	planner        *plannerClient
	members        memberList
	router         confirmer
	requestTimeout time.Duration
}

// GetSettings returns the cluster settings. Without a sequencer it returns the last known.
func (s *settingsService) GetSettings(ctx context.Context, _ *adminpb.GetSettingsRequest) (*adminpb.SettingsResponse, error) {
	if _, err := checkViewer(ctx, s.access); err != nil {
		return nil, err
	}
	asking, cancel := halfDeadline(ctx, answerTimeout)
	defer cancel()
	planner, err := s.planner.read(asking, false)
	switch status.Code(err) {
	case codes.OK:
		return &adminpb.SettingsResponse{Settings: clusterSettings(planner.GetReplicas(), planner.GetSettings())}, nil
	case codes.Unavailable, codes.DeadlineExceeded:
		return &adminpb.SettingsResponse{Settings: lastKnownSettings(s.members.List()), Stale: true}, nil
	}
	return nil, err
}

// SetSettings changes all the given settings, or none.
func (s *settingsService) SetSettings(ctx context.Context, r *adminpb.SetSettingsRequest) (*adminpb.SettingsResponse, error) {
	if err := s.access.CheckRoot(ctx); err != nil {
		return nil, err
	}
	given := cmp.Or(r.Settings, &adminpb.ClusterSettings{})
	settings := &placementpb.Settings{}
	copySettings(settings.ProtoReflect(), given.ProtoReflect())
	replicas, err := takeReplicas(given, settings)
	if err != nil {
		return nil, err
	}
	if given.Planner != nil {
		settings.PlannerOff = new(!*given.Planner)
	}
	if given.FastRanges != nil {
		settings.FastRangesOff = new(!*given.FastRanges)
	}
	if err := checkTenantDefaults(given.TenantDefaults); err != nil {
		return nil, err
	}
	if err := s.checkReplicaTarget(ctx, replicas, r.AllowSingleCopy); err != nil {
		return nil, err
	}
	result, err := s.planner.ask(ctx, &placementpb.PlacementRequest{
		Action: placementpb.PlacementRequest_ACTION_SET, Replicas: replicas, Settings: settings,
	})
	if err != nil {
		return nil, err
	}
	return &adminpb.SettingsResponse{Settings: clusterSettings(result.Status.GetReplicas(), result.Status.GetSettings())}, nil
}

// copySettings copies the present fields that have the same name in the API's settings and the stored ones. So a
// new setting needs no code here.
func copySettings(to, from protoreflect.Message) {
	from.Range(func(field protoreflect.FieldDescriptor, value protoreflect.Value) bool {
		switch same := to.Descriptor().Fields().ByName(field.Name()); {
		case same == nil:
		case field.Message() == nil:
			to.Set(same, value)
		case proto.Size(value.Message().Interface()) > 0:
			copySettings(to.Mutable(same).Message(), value.Message())
		}
		return true
	})
}

// takeReplicas returns the new replica target, or 0 for no change, and notes in a request whether it is auto.
func takeReplicas(given *adminpb.ClusterSettings, into *placementpb.Settings) (uint32, error) {
	switch {
	case given.GetReplicasAuto() && given.Replicas != nil && *given.Replicas != placementpb.AutoReplicas:
		return 0, status.Errorf(codes.InvalidArgument, "hawser: replicas is both auto and %d", *given.Replicas)
	case given.GetReplicasAuto():
		into.AskedReplicas = new(uint32(0))
		return placementpb.AutoReplicas, nil
	case given.Replicas != nil && *given.Replicas == 0:
		return 0, status.Error(codes.InvalidArgument, "hawser: replicas must be at least 1")
	}
	into.AskedReplicas = given.Replicas
	return given.GetReplicas(), nil
}

// lastKnownSettings returns the settings by a node's own list of the members.
func lastKnownSettings(members *placementpb.NodeList) *adminpb.ClusterSettings {
	replicas := members.GetHeader().GetReplicas()
	return clusterSettings(replicas, members.GetHeader().GetSettings())
}

// clusterSettings fills in the defaults. replicas is 0 if it is unknown.
func clusterSettings(replicas uint32, stored *placementpb.Settings) *adminpb.ClusterSettings {
	all := stored.WithDefaults()
	settings := &adminpb.ClusterSettings{Planner: new(!all.GetPlannerOff()), FastRanges: new(!all.GetFastRangesOff())}
	copySettings(settings.ProtoReflect(), all.ProtoReflect())
	settings.TenantDefaults = tenantDefaults(all.TenantDefaults)
	showBackupSettings(stored.BackupPolicy(), settings)
	if replicas != 0 {
		settings.Replicas = &replicas
		settings.ReplicasAuto = new(replicas == placementpb.AutoReplicas && all.GetAskedReplicas() != replicas)
	}
	return settings
}
