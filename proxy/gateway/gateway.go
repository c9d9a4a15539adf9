// Package gateway is etcd's API as JSON over HTTP. It translates each request into a call of the gRPC services and the
// answer back, and must never decide anything about either.
package gateway

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"time"

	"github.com/gorilla/websocket"
	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	etcdgw "go.etcd.io/etcd/api/v3/etcdserverpb/gw"
	"google.golang.org/grpc"
)

// Prefix is where the paths of the API begin.
const Prefix = "/v3/"

// oldPrefix is what Prefix was in etcd 3.3.
const oldPrefix = "/v3beta/"

// Config is what a gateway is made of.
type Config struct {
	// MaxMessageBytes is the largest message that the services receive.
	MaxMessageBytes int
	// Patience is how long a client may take to send its request, how long it may take
	// nothing of an answer that is there, and how long it has to close a WebSocket whose
	// call has ended.
	Patience time.Duration
	// Reserve is called with more memory that a request's body takes, beside what it has reserved
	// before. That lasts until a unary call begins or a stream ends. It must not wait, and may refuse with an error of gRPC.
	Reserve func(r *http.Request, before, more int64) (release func(), err error)
	// TooLarge is told of a request that is refused for the size of its body, which no service sees.
	TooLarge func(r *http.Request, err error)
}

// Gateway serves the paths below Prefix.
type Gateway struct {
	cfg Config
	mux *runtime.ServeMux
}

// New returns a gateway to the services behind conn.
func New(conn grpc.ClientConnInterface, cfg Config) (*Gateway, error) {
	g := &Gateway{cfg: cfg}
	g.mux = runtime.NewServeMux(
		runtime.WithMarshalerOption(runtime.MIMEWildcard, newMarshaler()),
		runtime.WithForwardResponseRewriter(prepareAnswer),
		runtime.WithMetadata(describeClient),
		runtime.WithMetadata(nameSlot),
		runtime.WithErrorHandler(writeError),
		runtime.WithStreamErrorHandler(streamError),
	)
	conn = handoverConn{conn}
	ctx := context.Background() // is not used
	return g, errors.Join(
		etcdgw.RegisterKVHandlerClient(ctx, g.mux, pb.NewKVClient(conn)),
		etcdgw.RegisterWatchHandlerClient(ctx, g.mux, pb.NewWatchClient(conn)),
		etcdgw.RegisterLeaseHandlerClient(ctx, g.mux, pb.NewLeaseClient(conn)),
		etcdgw.RegisterClusterHandlerClient(ctx, g.mux, pb.NewClusterClient(conn)),
		etcdgw.RegisterMaintenanceHandlerClient(ctx, g.mux, pb.NewMaintenanceClient(conn)),
		etcdgw.RegisterAuthHandlerClient(ctx, g.mux, pb.NewAuthClient(conn)),
		addLockAndElection(g.mux, conn),
	)
}

// ServeHTTP answers one request, or those that come on a WebSocket.
func (g *Gateway) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if websocket.IsWebSocketUpgrade(r) {
		g.serveWebSocket(w, r)
		return
	}
	if !g.serve(w, r) {
		panic(http.ErrAbortHandler) // net/http then closes the connection, or resets the stream of HTTP/2.
	}
}

// serve makes one call. It reports false if the answer lacks its end, which the caller must not hide from the client.
func (g *Gateway) serve(w http.ResponseWriter, r *http.Request) (whole bool) {
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	x := newExchange(g.cfg, w, r.WithContext(ctx), cancel)
	defer x.end()
	r = r.WithContext(context.WithValue(ctx, exchangeKey{}, x))
	r.Body = &x.request
	g.mux.ServeHTTP(&x.answer, r)
	return !x.answer.cutOff
}

// RewriteOldPaths serves what etcd 3.3 had below another prefix.
func RewriteOldPaths(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if rest, ok := strings.CutPrefix(r.URL.Path, oldPrefix); ok {
			r.URL.Path = Prefix + rest
		}
		h.ServeHTTP(w, r)
	})
}
