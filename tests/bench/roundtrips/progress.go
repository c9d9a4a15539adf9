package main

import (
	"context"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
)

// progressPeriod is how often kube-apiserver repeats its progress request while a consistent read waits.
const progressPeriod = 100 * time.Millisecond

// progressProbe times a put until a watch of all ranges on the same member reports progress up to its
// revision. The key is outside the watch, like a write to another Kubernetes resource.
func progressProbe(ctx context.Context, conn *grpc.ClientConn) (call, error) {
	w, err := watchAll(ctx, conn, 0, false)
	if err != nil {
		return nil, err
	}
	notified, ended := make(chan int64), make(chan error, 1)
	go func() { ended <- w.forwardProgress(ctx, notified) }()
	request := &pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}}
	return func(int) (time.Time, error) {
		written, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte("unwatched"), Value: value})
		if err != nil {
			return time.Time{}, err
		}
		repeat := time.NewTicker(progressPeriod)
		defer repeat.Stop()
		for err = w.stream.Send(request); err == nil; {
			select {
			case revision := <-notified:
				if revision >= written.Header.Revision {
					return time.Now(), nil
				}
			case <-repeat.C:
				err = w.stream.Send(request)
			case err = <-ended:
			}
		}
		return time.Time{}, err
	}, nil
}

// forwardProgress passes on the revisions of progress notifications, and returns why the watch ended.
func (w *watch) forwardProgress(ctx context.Context, to chan<- int64) error {
	for {
		switch resp, err := w.stream.Recv(); {
		case err != nil:
			return err
		case resp.Canceled:
			return fmt.Errorf("the watch was canceled: %q", resp.CancelReason)
		case len(resp.Events) == 0:
			select {
			case to <- resp.Header.Revision:
			case <-ctx.Done():
				return ctx.Err()
			}
		}
	}
}
