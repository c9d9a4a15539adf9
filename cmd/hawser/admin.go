package main

import (
	"context"
	"fmt"
	"math"
	"regexp"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// connection is how a sub-command reaches a server.
type connection struct {
	endpoints      []string
	dialTimeout    time.Duration
	commandTimeout time.Duration
	// user is "name" or "name:password".
	user, password string
	// tls are the files of --cacert, --cert and --key.
	tls transport.TLSInfo
	// flags are those of above, which variables of environ stand for, too.
	flags   *pflag.FlagSet
	environ []string
	// readEnviron means that the variables have been applied. A command may change the flags' values afterwards.
	readEnviron bool
	// anyUser is set by a command that needs no root role.
	anyUser bool
	// serverWaits is a time for which the server waits on purpose. It does not count against --command-timeout.
	serverWaits time.Duration

	// srv is the last server that has answered.
	srv    *admin
	isOpen bool
}

func (c *connection) addFlags(cmd *cobra.Command) {
	f := cmd.PersistentFlags()
	c.flags = f
	f.StringSliceVar(&c.endpoints, "endpoints", []string{"127.0.0.1:2379"}, "server addresses; the first that responds is used")
	durationVar(f, &c.dialTimeout, "dial-timeout", 2*time.Second, "timeout for connecting to each endpoint")
	who := "a user with the root role"
	if c.anyUser {
		who = "a user with access to the keys"
	}
	f.StringVar(&c.user, "user", "", "NAME[:PASSWORD] of "+who+", if authentication is enabled")
	f.StringVar(&c.password, "password", "", "password, if --user has none")
	durationVar(f, &c.commandTimeout, "command-timeout", 5*time.Second, "timeout for each request")
	f.StringVar(&c.tls.TrustedCAFile, "cacert", "", "CA bundle that verifies servers (default: the system's)")
	f.StringVar(&c.tls.CertFile, "cert", "", "client certificate")
	f.StringVar(&c.tls.KeyFile, "key", "", "private key of --cert")
	f.BoolVar(&c.tls.InsecureSkipVerify, "insecure-skip-tls-verify", false, "do not verify server certificates")
}

// variable returns the name and the value of etcdctl's variable for a flag.
func (c *connection) variable(flag string) (name, value string) {
	name = "ETCDCTL_" + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
	return name, lookupEnv(c.environ, name)
}

// readEnvironment gives the flags that are not given the values of their variables, once.
func (c *connection) readEnvironment() (err error) {
	c.flags.VisitAll(func(f *pflag.Flag) {
		if name, value := c.variable(f.Name); value != "" && !f.Changed && !c.readEnviron && err == nil {
			if wrong := f.Value.Set(value); wrong != nil {
				err = failf(exitUsage, "%s: %w", name, wrong)
			}
		}
	})
	c.readEnviron = err == nil
	return err
}

// credentials protect the way to an endpoint: if it says https, or says nothing and there
// are flags for it.
func (c *connection) credentials(endpoint string) (credentials.TransportCredentials, error) {
	asked := !c.tls.Empty() || c.tls.TrustedCAFile != "" || c.tls.InsecureSkipVerify
	if !strings.HasPrefix(endpoint, "https://") && (!asked || strings.Contains(endpoint, "://")) {
		return insecure.NewCredentials(), nil
	}
	cfg, err := c.tls.ClientConfig()
	if err != nil {
		return nil, failf(exitUsage, "--cacert, --cert, --key: %w", err)
	}
	return credentials.NewTLS(cfg), nil
}

// admin is the admin service of one server that has answered.
type admin struct {
	adminpb.AdminClient
	conn     *grpc.ClientConn
	endpoint string
	timeout  time.Duration
	// nodeID is the node that answers.
	nodeID uint64
	// ofTenant means that the user is a tenant's.
	ofTenant bool
	// anyUser is that of the connection. nodeID and ofTenant are then unknown.
	anyUser bool
	// clusterID is known only with anyUser.
	clusterID uint64
}

// open returns the admin service of the server that is connected, or else of the first endpoint that answers.
func (c *connection) open(ctx context.Context, opts ...grpc.DialOption) (*admin, error) {
	if c.isOpen {
		return c.srv, nil
	}
	if err := c.readEnvironment(); err != nil {
		return nil, err
	}
	if len(c.endpoints) == 0 {
		return nil, failf(exitUsage, "--endpoints: must not be empty")
	}
	if c.dialTimeout <= 0 || c.commandTimeout <= 0 {
		return nil, failf(exitUsage, "--dial-timeout and --command-timeout must be above zero")
	}
	srv, err := c.openFirst(ctx, c.endpoints, opts...)
	if err == nil {
		c.srv, c.isOpen = srv, true
	}
	return srv, err
}

// close disconnects, unless that is done. open may follow.
func (c *connection) close() {
	if c.isOpen {
		closeQuietly(c.srv.conn)
		c.isOpen = false
	}
}

// oldRelease matches the numbers of the releases before 0.8.0.
var oldRelease = regexp.MustCompile(`^v?0\.[1-7]\.`)

// openFirst logs in at the first of some endpoints that answers. It refuses a server before release 0.8.0.
func (c *connection) openFirst(ctx context.Context, endpoints []string, opts ...grpc.DialOption) (*admin, error) {
	var silent []string
	problem := "no server answers; check --endpoints and the TLS flags"
	for _, endpoint := range endpoints {
		address, err := addressOf(endpoint)
		if err != nil {
			return nil, err
		}
		protection, err := c.credentials(endpoint)
		if err != nil {
			return nil, err
		}
		who := c.newLogin()
		conn, err := grpc.NewClient("passthrough:///"+address, append(opts,
			grpc.WithUnaryInterceptor(who.unary), grpc.WithStreamInterceptor(who.stream),
			grpc.WithTransportCredentials(protection),
			grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)))...)
		if err != nil {
			return nil, failf(exitUsage, "--endpoints: %s: %w", endpoint, err)
		}
		a := &admin{AdminClient: adminpb.NewAdminClient(conn), conn: conn, endpoint: endpoint, timeout: c.commandTimeout + c.serverWaits, anyUser: c.anyUser}
		probe, cancel := context.WithTimeout(ctx, c.dialTimeout)
		// The connection's state cannot tell whether a call reached a server: it may change after the reply.
		var reached peer.Peer
		if err = who.renew(probe, conn, "", grpc.Peer(&reached)); err == nil && c.anyUser {
			var members *pb.MemberListResponse
			members, err = pb.NewClusterClient(conn).MemberList(probe, &pb.MemberListRequest{})
			a.clusterID = members.GetHeader().GetClusterId()
		} else if err == nil {
			var info *adminpb.ServerInfoResponse
			info, err = a.ServerInfo(probe, &adminpb.ServerInfoRequest{})
			a.nodeID, a.ofTenant = info.GetNodeId(), info.GetOfTenant()
			if release := info.GetVersion(); oldRelease.MatchString(release) {
				cancel()
				closeQuietly(conn)
				return nil, failf(exitNotHawser, "%s runs release %.40q, which would ignore parts of a request; use that release's own command until you have upgraded", endpoint, release)
			}
		} else if reached.Addr != nil {
			problem = "a server is up, but logging in with a password needs a quorum; " +
				"start the nodes that are down, use a client certificate, or raise --dial-timeout"
		}
		cancel()
		switch status.Code(err) {
		case codes.OK:
			return a, nil
		case codes.Unavailable, codes.DeadlineExceeded:
			reason := status.Convert(err).Message()
			if status.Code(err) == codes.DeadlineExceeded && conn.GetState() != connectivity.Ready {
				reason += " (a node that starts without a quorum does not answer; read its log, and start the other nodes)"
			}
			if strings.Contains(reason, "looked like an HTTP/1.1 header") {
				reason += " (a node that waits to join a cluster answers only HTTP; its /readyz says why it waits)"
			}
			silent = append(silent, fmt.Sprintf("%s: %s", endpoint, reason))
		default:
			err = a.explain(err)
			closeQuietly(conn)
			return nil, err
		}
		closeQuietly(conn)
	}
	return nil, failf(exitNoAnswer, "%s:\n  %s", problem, strings.Join(silent, "\n  "))
}

func (a *admin) quotas() adminpb.QuotasClient   { return adminpb.NewQuotasClient(a.conn) }
func (a *admin) tenants() adminpb.TenantsClient { return adminpb.NewTenantsClient(a.conn) }

// closeQuietly closes a connection whose work is done; an error there changes
// nothing for the user.
func closeQuietly(conn *grpc.ClientConn) { _ = conn.Close() }

// addressOf turns an endpoint as etcdctl takes it into host:port.
func addressOf(endpoint string) (string, error) {
	scheme, rest, found := strings.Cut(endpoint, "://")
	if !found {
		rest = endpoint
	} else if scheme != "http" && scheme != "https" {
		return "", failf(exitUsage, "--endpoints: %s: must be http or https", endpoint)
	}
	rest = strings.TrimSuffix(rest, "/")
	if rest == "" || strings.Contains(rest, "/") {
		return "", failf(exitUsage, "--endpoints: %q is not of the form host:port", endpoint)
	}
	return rest, nil
}

// call gives one request its deadline and explains what went wrong.
func call[Req, Resp any](ctx context.Context, a *admin, f func(context.Context, Req, ...grpc.CallOption) (Resp, error), req Req) (Resp, error) {
	ctx, cancel := context.WithTimeout(ctx, a.timeout)
	defer cancel()
	resp, err := f(ctx, req)
	return resp, a.explain(err)
}

// explain turns an error of the admin service into words and an exit code. A refusal of risks stays as it is.
func (a *admin) explain(err error) error {
	if err == nil || risk.Refused(err) != nil {
		return err
	}
	s := status.Convert(err)
	switch rpctypes.Error(err) {
	case rpctypes.ErrAuthFailed, rpctypes.ErrUserEmpty, rpctypes.ErrPermissionDenied:
		who := "a user with the role root"
		if a.anyUser {
			who = "a user with access to the keys"
		}
		return failf(exitFailed, "%s: %s; give --user NAME:PASSWORD of %s, or that user's --cert and --key", a.endpoint, s.Message(), who)
	}
	switch s.Code() {
	case codes.Unimplemented:
		return failf(exitNotHawser, "%s has no admin service: it is not a Hawser server (a plain etcd?), or an older one", a.endpoint)
	case codes.Unavailable, codes.DeadlineExceeded:
		return failf(exitNoAnswer, "%s stopped responding, or its cluster has no quorum: %s", a.endpoint, s.Message())
	case codes.NotFound:
		return failf(exitNotFound, "%s", s.Message())
	case codes.AlreadyExists:
		return failf(exitBoundary, "%s", s.Message())
	case codes.FailedPrecondition:
		return failf(exitPrecondition, "%s", s.Message())
	case codes.InvalidArgument:
		return failf(exitUsage, "%s", s.Message())
	default:
		return failf(exitFailed, "%s: %s", a.endpoint, s.Message())
	}
}
