package grpcsource

import (
	"crypto/tls"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/expbackoff"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/certificates"
)

func TestIdentifyOutlastsASlowHandshake(t *testing.T) {
	t.Parallel()
	const answer = "the source's answer"
	handshake := max(identifyTimeout, plainConnectTimeout) + 100*time.Millisecond
	l, err := tls.Listen("tcp", "127.0.0.1:0", certificates.NewAuthority(t).SlowServer(t, handshake))
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer(grpc.UnknownServiceHandler(func(any, grpc.ServerStream) error { return status.Error(codes.Aborted, answer) }))
	go server.Serve(l)
	defer server.Stop()

	source, err := Open(&adminpb.FollowSource{Endpoints: []string{"https://" + l.Addr().String()}, InsecureSkipVerify: true})
	if err != nil {
		t.Fatal(err)
	}
	defer source.Close()
	background.Run(t.Context(), func(task *background.Task) { _, err = expbackoff.Outlast(source.Identify, task) })
	if err == nil || !strings.Contains(err.Error(), answer) {
		t.Errorf("got %v, want %s", err, answer)
	}
}
