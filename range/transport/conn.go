package transport

import (
	"context"
	"fmt"
	"math"
	"net"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/range/peernet"
)

// memberConn is a gRPC connection to a member that can be made to dial again.
//
// gRPC keeps a socket for as long as the other end speaks HTTP/2, even if that end refuses every
// call. Package peernet rejects a wrong node when it dials, but it cannot tell who an older release
// or an unrelated gRPC server is. Those show only in the calls that they refuse.
type memberConn struct {
	*grpc.ClientConn
	socket atomic.Pointer[net.Conn]
}

// newMemberConn returns a connection to a node of a network, which connects on first use. Name resolution,
// proxies and TLS are left to package peernet. failed is told of each dial that fails.
func newMemberConn(network *peernet.Network, node uint64, pauses backOff, pings keepalive.ClientParameters, failed func(error), options ...grpc.DialOption) (_ *memberConn, err error) {
	c := new(memberConn)
	c.ClientConn, err = grpc.NewClient(fmt.Sprintf("passthrough:///%x", node), append([]grpc.DialOption{
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			socket, err := network.Dial(ctx, node)
			if err != nil {
				failed(err)
				return nil, err
			}
			c.socket.Store(&socket)
			return socket, nil
		}),
		grpc.WithNoProxy(), grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: pauses.min, Multiplier: 1.6, Jitter: 0.2, MaxDelay: pauses.max},
			MinConnectTimeout: network.MaxDialTimeout(),
		}),
		grpc.WithKeepaliveParams(pings),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32), grpc.MaxCallSendMsgSize(math.MaxInt32)),
		grpc.WithInitialWindowSize(streamWindow), grpc.WithInitialConnWindowSize(connWindow),
	}, options...)...)
	return c, err
}

// backOff is the shortest and the longest pause between attempts to reach a node.
type backOff struct{ min, max time.Duration }

func backOffFor(electionTimeout time.Duration) backOff {
	const shortest = 50 * time.Millisecond
	return backOff{shortest, min(max(electionTimeout/4, shortest), time.Second)}
}

// overdue returns for how long the bytes of the socket in use have waited for their acknowledgement.
func (c *memberConn) overdue() time.Duration {
	if socket := c.socket.Load(); socket != nil {
		return peernet.Overdue(*socket)
	}
	return 0
}

// redial ends gRPC's pause after a failed dial. In any other state, gRPC may be adding to the
// subchannels that a reset reads without a lock.
func (c *memberConn) redial() {
	if c.GetState() == connectivity.TransientFailure {
		c.ResetConnectBackoff()
	}
}

// closer returns a function that closes the socket in use now, and never a later one. Take it
// before a call, and use it if the call is refused. A call that itself caused the dial closes
// nothing; its retry does.
func (c *memberConn) closer() (closeSocket func()) {
	socket := c.socket.Load()
	if socket == nil || c.GetState() != connectivity.Ready {
		return func() {}
	}
	return func() { _ = (*socket).Close() } // it may be closed already
}

// fromStranger reports whether a snapshot or a bulk frame failed in a way that the intended peer
// would not cause. Other failures must leave the connection to the transfers that share it.
func fromStranger(err error) bool {
	s, isStatus := status.FromError(err)
	switch s.Code() {
	case codes.OK, codes.Canceled, codes.DeadlineExceeded, codes.ResourceExhausted:
		return false
	case codes.FailedPrecondition:
		return strings.HasPrefix(s.Message(), errRefused.Error()+":")
	}
	return isStatus
}
