package admin

import (
	"context"
	"errors"
	"testing"

	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/proto/adminpb"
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
