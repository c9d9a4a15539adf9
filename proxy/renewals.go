package proxy

import (
	"context"
	"errors"
	"io"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

const (
	// streamRenewals bounds the renewals in flight on one keep-alive stream. A client sends all of
	// its leases on one stream, and would otherwise renew one per round trip.
	streamRenewals = 256
	// overlappingRenewals bounds them over all streams, beyond one for each.
	overlappingRenewals = 4096
)

// keepAliveStream is the transport of a keep-alive stream.
type keepAliveStream interface {
	Recv() (*pb.LeaseKeepAliveRequest, error)
	Send(*pb.LeaseKeepAliveResponse) error
}

// renewFunc renews one lease. An error ends the stream.
type renewFunc func(lease int64) (*pb.LeaseKeepAliveResponse, error)

// renewals overlaps the renewals of keep-alive streams, and keeps their responses in order.
type renewals struct{ slots chan struct{} }

func newRenewals() renewals { return renewals{make(chan struct{}, overlappingRenewals)} }

// renewal is one request. resp and err are set when done is closed.
type renewal struct {
	lease int64
	done  chan struct{}
	resp  *pb.LeaseKeepAliveResponse
	err   error
}

// serve answers a stream until it ends. An error comes after the responses before it. The caller
// must end ctx afterwards.
func (r renewals) serve(ctx context.Context, stream keepAliveStream, renew renewFunc) error {
	pending := make(chan *renewal, streamRenewals)
	go r.receive(ctx, stream, renew, pending)
	for x := range pending {
		<-x.done
		err := x.err
		if err == nil {
			err = stream.Send(x.resp)
		}
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
	}
	return ctx.Err()
}

func (r renewals) receive(ctx context.Context, stream keepAliveStream, renew renewFunc, pending chan<- *renewal) {
	defer close(pending)
	var running []*renewal
	for {
		req, err := stream.Recv()
		x := &renewal{lease: req.GetID(), done: make(chan struct{}), err: err}
		select {
		case pending <- x:
		case <-ctx.Done():
			return
		}
		if err != nil {
			close(x.done)
			return
		}
		running = append(slices.DeleteFunc(running, x.outlasts), x)
		run := func() {
			x.resp, x.err = renew(x.lease)
			close(x.done)
		}
		select {
		case r.slots <- struct{}{}:
			go func() {
				defer func() { <-r.slots }()
				run()
			}()
		default:
			run()
		}
	}
}

// outlasts reports whether an earlier renewal is done. It waits for one of the same lease, so that
// a lease is never reported alive after it was reported gone.
func (x *renewal) outlasts(earlier *renewal) bool {
	if earlier.lease == x.lease {
		<-earlier.done
	}
	select {
	case <-earlier.done:
		return true
	default:
		return false
	}
}
