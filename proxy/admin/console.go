package admin

import (
	"cmp"
	"context"
	"embed"
	"encoding/json"
	"io"
	"io/fs"
	"net/http"
	"path"
	"strings"
	"time"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proxy/audit"
)

// This file serves the read-only web console: its embedded files, and the few admin calls
// that they use, as JSON. The admin service decides who may see what.
//
// static/uplot is uPlot 1.6.32 by Leon Sorokin, unchanged, under the MIT licence in that folder.

// ConsolePrefix is the path of the page. The calls are POST requests to ConsolePrefix + "api/" + their name.
const ConsolePrefix = "/ui/"

// contentSecurityPolicy allows only the embedded files and calls to this server. Trusted Types
// without a policy make the browser reject any attempt to turn a string into markup.
const contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"

// pageHeader marks the page's calls. A browser lets another origin send it only after a CORS
// preflight that allows it, which this server never does.
const pageHeader = "Hawser-Console"

const (
	maxConsoleRequestBytes = 16 << 10
	// consoleCallTimeout bounds a call. Those that ask every node give up on one after half of it.
	consoleCallTimeout = 4 * time.Second
	// loginTimeout allows for a password hash on a busy server.
	loginTimeout = 15 * time.Second
)

//go:embed static
var static embed.FS

// contentTypes does not come from the host's tables, which vary: nosniff makes a wrong type fatal.
var contentTypes = map[string]string{
	".html": "text/html; charset=utf-8", ".js": "text/javascript; charset=utf-8", ".css": "text/css; charset=utf-8",
	".svg": "image/svg+xml", "": "text/plain; charset=utf-8",
}

// ConsoleConfig is what the console calls.
type ConsoleConfig struct {
	Admin *Service
	// SignIn returns a session as its token. SignOut ends that of the caller.
	SignIn  func(context.Context, *pb.AuthenticateRequest) (*pb.AuthenticateResponse, error)
	SignOut func(context.Context, *emptypb.Empty) (*emptypb.Empty, error)
	// Audit makes a call and records it, because the console's calls bypass gRPC.
	Audit func(ctx context.Context, method string, req any, call grpc.UnaryHandler) (any, error)
	// Caller returns the context by which the services identify the sender of a request. An error,
	// which is a gRPC status, rejects the call.
	Caller func(*http.Request) (context.Context, error)
}

// encodeMessage returns a message in Protobuf's JSON mapping.
func encodeMessage[M proto.Message](m M) ([]byte, error) {
	return protojson.MarshalOptions{EmitDefaultValues: true}.Marshal(m)
}

// NewConsole returns the handler of all paths under ConsolePrefix.
func NewConsole(cfg ConsoleConfig) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET "+ConsolePrefix, serveFile)
	// Nothing else is reachable. No call here may change the cluster or return a value.
	handle(mux, cfg, pb.Auth_Authenticate_FullMethodName, loginTimeout, cfg.SignIn, encodeMessage)
	handle(mux, cfg, "/hawser.console/SignOut", consoleCallTimeout, cfg.SignOut, encodeMessage)
	handle(mux, cfg, audit.ConsoleOverview, consoleCallTimeout, cfg.Admin.Overview, (*ConsoleOverview).encode)
	handle(mux, cfg, adminpb.Admin_DescribeRange_FullMethodName, consoleCallTimeout, cfg.Admin.DescribeRange, encodeMessage)
	handle(mux, cfg, adminpb.Admin_Top_FullMethodName, consoleCallTimeout, cfg.Admin.Top, encodeMessage)
	handle(mux, cfg, adminpb.Admin_HeatMap_FullMethodName, consoleCallTimeout, cfg.Admin.HeatMap, encodeMessage)
	handle(mux, cfg, adminpb.Admin_Usage_FullMethodName, 2*consoleCallTimeout, cfg.Admin.Usage, encodeMessage)
	handle(mux, cfg, adminpb.Events_ListEvents_FullMethodName, consoleCallTimeout, cfg.Admin.ListEvents, encodeMessage)
	// A browser presents its client certificate for any page, so --cors must not apply here.
	sameOrigin := http.NewCrossOriginProtection().Handler(mux)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Del("Access-Control-Allow-Origin")
		h.Set("Content-Security-Policy", contentSecurityPolicy)
		h.Set("Cross-Origin-Resource-Policy", "same-origin")
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("Referrer-Policy", "same-origin")
		h.Set("Cache-Control", "no-store")
		// Over plain HTTP a browser sends no Sec-Fetch-Site, and the fallback of comparing Origin with
		// Host fails behind a reverse proxy that rewrites Host.
		if r.Header.Get("Sec-Fetch-Site") == "" && r.Header.Get(pageHeader) != "" {
			mux.ServeHTTP(w, r)
			return
		}
		sameOrigin.ServeHTTP(w, r)
	})
}

func serveFile(w http.ResponseWriter, r *http.Request) {
	name := cmp.Or(strings.TrimPrefix(r.URL.Path, ConsolePrefix), "index.html")
	content, err := fs.ReadFile(static, "static/"+name)
	if err != nil {
		http.NotFound(w, r)
		return
	}
	w.Header().Set("Content-Type", contentTypes[path.Ext(name)])
	_, _ = w.Write(content) // fails only if the client has left
}

// handle serves one unary method under the last part of its name, with its messages in Protobuf's JSON mapping.
func handle[R any, Req interface {
	*R
	proto.Message
}, Resp any](mux *http.ServeMux, cfg ConsoleConfig, method string, timeout time.Duration, call func(context.Context, Req) (Resp, error), encode func(Resp) ([]byte, error)) {
	answer := func(w http.ResponseWriter, r *http.Request) ([]byte, error) {
		req := Req(new(R))
		body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxConsoleRequestBytes))
		if err != nil || protojson.Unmarshal(body, req) != nil {
			// The parser's message could quote a password.
			return nil, status.Errorf(codes.InvalidArgument, "send a %s as JSON of at most %d bytes", proto.MessageName(req), maxConsoleRequestBytes)
		}
		ctx, err := cfg.Caller(r)
		if err != nil {
			return nil, err
		}
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		resp, err := cfg.Audit(ctx, method, req, func(ctx context.Context, _ any) (any, error) { return call(ctx, req) })
		if err != nil {
			return nil, err
		}
		return encode(resp.(Resp))
	}
	mux.HandleFunc("POST "+ConsolePrefix+"api/"+path.Base(method), func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		body, err := answer(w, r)
		if err != nil {
			w.WriteHeader(httpStatus(err))
			body, _ = json.Marshal(map[string]string{"error": status.Convert(err).Message()}) // strings always marshal
		}
		_, _ = w.Write(body) // fails only if the client has left
	})
}

// httpStatus is 401 for every error that signing in can cure, whatever its code in etcd's API.
func httpStatus(err error) int {
	switch rpctypes.Error(err) {
	case rpctypes.ErrUserEmpty, rpctypes.ErrUserNotFound, rpctypes.ErrAuthFailed, rpctypes.ErrAuthOldRevision:
		return http.StatusUnauthorized
	}
	return runtime.HTTPStatusFromCode(status.Code(err))
}
