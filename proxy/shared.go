package proxy

import (
	"context"
	"io"
	"math"
	"net"
	"net/http"
	"strconv"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/tap"

	"github.com/hawser-kv/hawser/proxy/goaway"
	"github.com/hawser-kv/hawser/proxy/spill"
)

// Bytes that a client of a shared connection may send ahead of the handlers. Unlike gRPC, net/http
// counts them against the connection until they are read, so a few streams that wait must not exhaust that.
const (
	sharedStreamWindow = 1 << 20
	sharedConnWindow   = 16 << 20
)

// newSharedServer returns the server of the HTTP/2 connections that may mix gRPC calls with requests for h.
func (s *Server) newSharedServer(h http.Handler) *http.Server {
	server := s.newHTTPServer(h)
	calls, others := showTLS(http.HandlerFunc(s.serveSharedCall)), server.Handler
	server.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.Header.Get("Content-Type"), "application/grpc") {
			calls.ServeHTTP(w, r)
		} else {
			others.ServeHTTP(w, r)
		}
	})
	server.Protocols = new(http.Protocols)
	server.Protocols.SetUnencryptedHTTP2(true) // TLS is the listener's.
	server.HTTP2 = &http.HTTP2Config{
		MaxConcurrentStreams: int(min(s.cfg.MaxConcurrentStreams, math.MaxInt32)), MaxReadFrameSize: initialFrameBytes,
		MaxReceiveBufferPerStream: sharedStreamWindow, MaxReceiveBufferPerConnection: sharedConnWindow,
		SendPingTimeout: s.cfg.KeepaliveInterval, PingTimeout: s.cfg.KeepaliveTimeout, WriteByteTimeout: answerTimeouts * s.cfg.HeaderTimeout,
	}
	return server
}

// crossingTime is how long a stop takes the requests that a client has sent before it saw the GOAWAY. The answer to a ping
// would prove that there are no more, but an idle client does not read, and the others close the connection anyway.
const crossingTime = time.Second

// serveShared gives a connection to the shared server. When the server begins to stop, it asks the client to leave.
func (s *Server) serveShared(c *sniffedConn) {
	frames := goaway.NewWriter(c.Conn)
	c.out = frames
	shared, _ := s.establish(c)
	closed := shared.RemoteAddr().(*connection).open.Done()
	s.sharedConns.Go(func() {
		select {
		case <-s.draining:
			frames.Announce()
			<-closed
		case <-closed:
		}
	})
	serveConn(s.sharedHTTP, shared)
}

// shutdownShared waits until the clients have left, or for crossingTime. Only then does net/http send its
// GOAWAY, after which it ignores new requests.
func (s *Server) shutdownShared(ctx context.Context) error {
	crossing, left := context.WithTimeout(ctx, crossingTime)
	go func() { // stopShared ends it at the latest.
		defer left()
		s.arriving.close()
		s.sharedConns.Wait()
	}()
	<-crossing.Done()
	return s.sharedHTTP.Shutdown(ctx)
}

// stopShared closes the shared connections, and waits for their calls.
func (s *Server) stopShared() {
	s.sharedHTTP.Close() // first, because a call may be waiting to write
	s.sharedGRPC.Stop()
}

// serveSharedCall serves a gRPC call on a shared connection.
func (s *Server) serveSharedCall(w http.ResponseWriter, r *http.Request) {
	var err error
	if !s.isReady() {
		err = status.Error(codes.Unavailable, errNotReady.Error())
		_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(time.Second)) // The body of a stream has no end.
	} else if r.URL.Path == pb.KV_Put_FullMethodName || r.URL.Path == pb.KV_Txn_FullMethodName {
		err = s.receiveUpload(w, r)
	}
	if err == nil {
		s.sharedGRPC.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), responseKey{}, w)))
		return
	}
	// An answer before the end of the request resets the stream, and HAProxy then drops the answer.
	_, _ = io.CopyN(io.Discard, r.Body, int64(s.cfg.MaxRequestBytes+grpcOverheadBytes))
	refusal := status.Convert(err)
	w.Header().Set("Content-Type", "application/grpc")
	w.Header().Set("Grpc-Status", strconv.Itoa(int(refusal.Code())))
	w.Header().Set("Grpc-Message", refusal.Message())
}

// receiveUpload buffers a request that carries values, and meanwhile counts it in admission's memory, except for
// the streamWindow that gRPC's own server also leaves uncounted. It replaces the turns of connection.receive,
// because requests that wait for a turn would use up the connection's window. The error is admission's.
func (s *Server) receiveUpload(w http.ResponseWriter, r *http.Request) error {
	var pieces net.Buffers
	for size := int64(0); size <= int64(s.cfg.MaxRequestBytes+grpcOverheadBytes); size += streamWindow {
		if size > 0 {
			_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(answerTimeouts * s.cfg.HeaderTimeout)) // HTTP/2 supports it.
			release, err := s.reserveBody(r, size-streamWindow, streamWindow)
			if err != nil {
				return err
			}
			defer release()
		}
		piece, _ := io.ReadAll(io.LimitReader(r.Body, streamWindow)) // gRPC gets the same error.
		if pieces = append(pieces, piece); len(piece) < streamWindow {
			break
		}
	}
	r.Body = struct {
		io.Reader
		io.Closer
	}{io.MultiReader(&pieces, r.Body), r.Body}
	return nil
}

// responseKey is the key of the http.ResponseWriter in the context of a call on a shared connection.
type responseKey struct{}

// statusGrace is the time after a call's deadline in which its status may still be sent.
const statusGrace = 100 * time.Millisecond

// beginSharedCall adds what ServeHTTP lacks of gRPC's own transport. The peer's address becomes the *connection. The
// deadline resets the stream, because an unread response would otherwise stay in memory, where it is no longer counted.
func beginSharedCall(ctx context.Context, _ *tap.Info) (context.Context, error) {
	p, _ := peer.FromContext(ctx) // ServeHTTP makes one for each call.
	p.Addr = spill.ConnOf(ctx).RemoteAddr()
	if deadline, ok := ctx.Deadline(); ok {
		return ctx, http.NewResponseController(ctx.Value(responseKey{}).(http.ResponseWriter)).SetWriteDeadline(deadline.Add(statusGrace))
	}
	return ctx, nil
}

// registrars registers each service with several servers.
type registrars []grpc.ServiceRegistrar

func (all registrars) RegisterService(desc *grpc.ServiceDesc, impl any) {
	for _, r := range all {
		r.RegisterService(desc, impl)
	}
}
