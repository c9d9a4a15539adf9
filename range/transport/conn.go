package transport

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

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

// dialWith returns the option that makes gRPC connect with dial.
func (c *memberConn) dialWith(dial func(context.Context) (net.Conn, error)) grpc.DialOption {
	return grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
		socket, err := dial(ctx)
		if err == nil {
			c.socket.Store(&socket)
			peernet.SetPrompt(socket, c.prompt)
		}
		return socket, err
	})
}

// prompt makes the other end write, by calling a method that no release has. gRPC's own pings are
// limited to one in several seconds.
func (c *memberConn) prompt() {
	ctx, cancel := context.WithTimeout(context.Background(), handshakeTimeout)
	defer cancel()
	_ = c.Invoke(ctx, "/"+serviceName+"/Prompt", &emptypb.Empty{}, &emptypb.Empty{}) // the refusal is the answer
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
