package admin

import (
	"context"
	"errors"
	"reflect"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/internal/usage"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/inspect"
)

var errNotRoot = errors.New("not root")

type denyAll struct{}

func (denyAll) CheckRoot(context.Context) error                  { return errNotRoot }
func (denyAll) AsRoot(context.Context, func(uint64) error) error { return errNotRoot }
func (denyAll) IsOperator(context.Context) bool                  { return false }
func (denyAll) SpareConnection(context.Context, string)          {}
func (denyAll) Status(err error) error                           { return err }

// emptyStream delivers an empty request.
type emptyStream struct {
	grpc.ServerStream
	ctx context.Context
}

func (s emptyStream) Context() context.Context { return s.ctx }
func (emptyStream) RecvMsg(any) error          { return nil }

// The service has no other parts here, so a call that used one before its check would panic.
func TestEveryCallIsImplementedAndChecksItsCallerFirst(t *testing.T) {
	s := New(Config{Access: denyAll{}, Backups: func(context.Context) (Backups, uint64, error) { return nil, 0, errNotRoot }})
	stream := emptyStream{ctx: t.Context()}
	for _, m := range adminpb.Admin_ServiceDesc.Methods {
		if _, err := m.Handler(s, t.Context(), stream.RecvMsg, nil); !errors.Is(err, errNotRoot) {
			t.Errorf("%s: %v", m.MethodName, err)
		}
	}
	for _, m := range adminpb.Admin_ServiceDesc.Streams {
		if err := m.Handler(s, stream); !errors.Is(err, errNotRoot) {
			t.Errorf("%s: %v", m.StreamName, err)
		}
	}
	if _, err := s.Overview(t.Context(), &adminpb.RangeMapRequest{}); !errors.Is(err, errNotRoot) {
		t.Errorf("Overview: %v", err)
	}
}

// The compiler does not notice a dependency that New leaves out.
func TestNewGivesEachSubjectAllItsDependencies(t *testing.T) {
	s := New(Config{
		ClusterID: 1, MemberID: 1, Version: "1", RequestTimeout: time.Second, Draining: make(chan struct{}),
		Inspector: new(inspect.Inspector), History: new(usage.Cluster),
		Access: denyAll{}, Router: struct{ Router }{}, Cluster: struct{ Cluster }{}, ClusterVersion: struct{ ClusterVersion }{},
		Replicas: struct{ Replicas }{}, Members: struct{ Members }{}, Policy: struct{ Policy }{},
		Tenants: struct{ Tenants }{}, Follower: struct{ Follower }{},
		Refusal: func(*placementpb.MemberResult) error { return nil },
		Leader:  func() uint64 { return 1 },
		Alarms:  func() []*pb.AlarmMember { return nil },
		Backups: func(context.Context) (Backups, uint64, error) { return nil, 0, nil },
	})
	ownPackage := reflect.TypeFor[Service]().PkgPath()
	var check func(reflect.Value)
	check = func(subject reflect.Value) {
		for i := range subject.NumField() {
			field, value := subject.Type().Field(i), subject.Field(i)
			switch {
			case field.Anonymous && value.Kind() == reflect.Interface: // gRPC's markers stay nil
			case value.IsZero():
				t.Errorf("%v has no %s", subject.Type(), field.Name)
			case value.Kind() == reflect.Pointer && field.Type.Elem().PkgPath() == ownPackage:
				check(value.Elem())
			}
		}
	}
	check(reflect.ValueOf(s).Elem())
}
