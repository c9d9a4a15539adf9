package proxy

import (
	"context"
	"errors"
	"io"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

const (
	// streamRenewals bounds the renewals in flight on one keep-alive stream. A client sends all of
	// its leases on one stream, and would otherwise renew one per round trip.
	streamRenewals = 256
	// overlappingRenewals bounds them over all streams, beyond one for each.
	overlappingRenewals = 4096
)

// renewal is one request of a keep-alive stream. An error ends the stream.
type renewal func() (*pb.LeaseKeepAliveResponse, error)

// renewals overlaps the renewals of keep-alive streams, and keeps their responses in order.
type renewals struct{ slots chan struct{} }

func newRenewals() renewals { return renewals{make(chan struct{}, overlappingRenewals)} }

type renewalResult struct {
	resp *pb.LeaseKeepAliveResponse
	err  error
}

// serve runs the renewals that next returns until io.EOF, and sends their responses. An error comes
// after the responses before it. The caller must end ctx afterwards.
func (r renewals) serve(ctx context.Context, next func() (renewal, error), send func(*pb.LeaseKeepAliveResponse) error) error {
	results := make(chan chan renewalResult, streamRenewals)
	go r.start(ctx, next, results)
	for pending := range results {
		result := <-pending
		if result.err == nil {
			result.err = send(result.resp)
		}
		if errors.Is(result.err, io.EOF) {
			return nil
		}
		if result.err != nil {
			return result.err
		}
	}
	return ctx.Err()
}

func (r renewals) start(ctx context.Context, next func() (renewal, error), results chan<- chan renewalResult) {
	defer close(results)
	for {
		renew, err := next()
		pending := make(chan renewalResult, 1)
		select {
		case results <- pending:
		case <-ctx.Done():
			return
		}
		if err != nil {
			pending <- renewalResult{err: err}
			return
		}
		run := func() {
			resp, err := renew()
			pending <- renewalResult{resp, err}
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
