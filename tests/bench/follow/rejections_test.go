package main

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// scriptedClient answers each put with the next of its results.
type scriptedClient struct {
	pb.KVClient
	results []error
}

func (c *scriptedClient) Put(context.Context, *pb.PutRequest, ...grpc.CallOption) (*pb.PutResponse, error) {
	err := c.results[0]
	c.results = c.results[1:]
	return &pb.PutResponse{}, err
}

func TestOnlyRejectedPutsAreRepeatedAndCounted(t *testing.T) {
	rejection := status.Error(codes.Unknown, "etcdserver: too many requests")
	var rejected atomic.Int64
	server := &scriptedClient{results: []error{rejection, rejection, nil, rpctypes.ErrGRPCTimeout}}
	client := writers{server}.retrying(&rejected)[0]

	if _, err := client.Put(t.Context(), &pb.PutRequest{}); err != nil {
		t.Fatalf("a put that was rejected twice: %v", err)
	}
	if _, err := client.Put(t.Context(), &pb.PutRequest{}); !errors.Is(err, rpctypes.ErrGRPCTimeout) {
		t.Fatalf("a put that timed out returned %v", err)
	}
	if got := rejected.Load(); got != 2 {
		t.Fatalf("counted %d rejections, want 2", got)
	}
}
