package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/keepalive"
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
	user, password, token      string
	cacert, cert, key          string
	skipVerify, plainTransport bool
	srvDomain, srvName         string
	plainDiscovery             bool
	// pings notice a server that stops without closing its connections, which a stream would wait for.
	pings               keepalive.ClientParameters
	maxSend, maxReceive int
	// authorities and pair are what the TLS files held when they were first read. A pipe can be read only once.
	authorities *x509.CertPool
	pair        *tls.Certificate
	// account is nil until the first call of open.
	account     *account
	askPassword func(context.Context) (string, error)
	// flags are those of above, which variables of environ stand for, too.
	flags   *pflag.FlagSet
	environ []string
	// readEnviron means that the variables have been applied. A command may change the flags' values afterwards.
	readEnviron bool
	// anyUser is set by a command that needs no root role.
	anyUser bool
	// serverWaits is a time for which the server waits on purpose. It does not count against --command-timeout.
	serverWaits time.Duration
	// subject is what the calls of adminpb.Follow and adminpb.Preflight are about.
	subject subject

	// srv is the last server that has answered.
	srv    *admin
	isOpen bool
	// left are the connections from which a failover has moved on. They stay open, because they may still have streams.
	left []*grpc.ClientConn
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
	f.StringVar(&c.password, "password", "", "password of --user (default: ask for it)")
	durationVar(f, &c.commandTimeout, "command-timeout", 5*time.Second, "timeout for each request")
	f.StringVar(&c.cacert, "cacert", "", "CA bundle that verifies servers (default: the system's)")
	f.StringVar(&c.cert, "cert", "", "client certificate")
	f.StringVar(&c.key, "key", "", "private key of --cert")
	f.BoolVar(&c.skipVerify, "insecure-skip-tls-verify", false, "do not verify server certificates")

	// The rest of etcdctl's flags would crowd the help of every command.
	rare := pflag.NewFlagSet("", pflag.ContinueOnError)
	rare.StringVar(&c.token, "auth-jwt-token", "", "token to use instead of --user")
	rare.BoolVar(&c.plainTransport, "insecure-transport", true, "use no TLS unless an endpoint or another flag asks for it")
	rare.StringVarP(&c.srvDomain, "discovery-srv", "d", "", "domain whose DNS SRV records list the endpoints")
	rare.StringVar(&c.srvName, "discovery-srv-name", "", "suffix of the SRV service names")
	rare.BoolVar(&c.plainDiscovery, "insecure-discovery", true, "accept SRV records without TLS, and certificates without the domain")
	durationVar(rare, &c.pings.Time, "keepalive-time", 10*time.Second, "idle time before the server is pinged")
	durationVar(rare, &c.pings.Timeout, "keepalive-timeout", 20*time.Second, "time to wait for the reply to that ping")
	rare.IntVar(&c.maxSend, "max-request-bytes", 0, "largest request to send; 0 for any")
	rare.IntVar(&c.maxReceive, "max-recv-bytes", 0, "largest response to accept; 0 for any")
	rare.VisitAll(func(flag *pflag.Flag) { flag.Hidden = true })
	f.AddFlagSet(rare)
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

// admin is the admin services of one server that has answered.
type admin struct {
	adminpb.AdminClient
	adminpb.EventsClient
	adminpb.QuotasClient
	adminpb.TenantsClient
	adminpb.TenantHistoryClient
	adminpb.TenantDeparturesClient
	adminpb.FollowClient
	adminpb.PreflightClient
	pb.ClusterClient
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
func (c *connection) open(ctx context.Context) (*admin, error) {
	if c.isOpen {
		return c.srv, nil
	}
	if err := c.readEnvironment(); err != nil {
		return nil, err
	}
	if c.dialTimeout <= 0 || c.commandTimeout <= 0 {
		return nil, failf(exitUsage, "--dial-timeout and --command-timeout must be above zero")
	}
	if c.account == nil {
		err := c.findEndpoints()
		if err == nil {
			c.account, err = c.readAccount(ctx)
		}
		if err != nil {
			return nil, err
		}
	}
	srv, err := c.openFirst(ctx, c.endpoints)
	if err == nil {
		c.srv, c.isOpen = srv, true
	}
	return srv, err
}

// close disconnects, unless that is done. open may follow.
func (c *connection) close() {
	if c.isOpen {
		for _, conn := range append(c.left, c.srv.conn) {
			closeQuietly(conn)
		}
		c.isOpen, c.left = false, nil
	}
}

// oldRelease matches the numbers of the releases before 0.9.0.
var oldRelease = regexp.MustCompile(`^v?0\.[1-8]\.`)

// openFirst logs in at the first of some endpoints that answers. It refuses a server before release 0.9.0.
func (c *connection) openFirst(ctx context.Context, endpoints []string) (*admin, error) {
	var silent []string
	problem := "no server answers; check --endpoints and the TLS flags"
	for _, endpoint := range endpoints {
		scheme, address, err := parseEndpoint(endpoint)
		if err != nil {
			return nil, err
		}
		who := &login{account: *c.account, timeout: max(c.commandTimeout, c.dialTimeout)}
		conn, err := c.dial(scheme, address, who)
		if err != nil {
			return nil, err
		}
		a := &admin{
			AdminClient: adminpb.NewAdminClient(conn), EventsClient: adminpb.NewEventsClient(conn),
			QuotasClient: adminpb.NewQuotasClient(conn), TenantsClient: adminpb.NewTenantsClient(conn),
			TenantHistoryClient: adminpb.NewTenantHistoryClient(conn), TenantDeparturesClient: adminpb.NewTenantDeparturesClient(conn),
			FollowClient: adminpb.NewFollowClient(subjectConn{conn, &c.subject}), PreflightClient: adminpb.NewPreflightClient(subjectConn{conn, &c.subject}),
			ClusterClient: pb.NewClusterClient(conn), conn: conn, endpoint: endpoint, timeout: c.commandTimeout + c.serverWaits, anyUser: c.anyUser,
		}
		probe, cancel := context.WithTimeout(ctx, c.dialTimeout)
		// The connection's state cannot tell whether a call reached a server: it may change after the reply.
		var reached peer.Peer
		if err = who.renew(probe, conn, "", grpc.Peer(&reached)); err == nil && c.anyUser {
			var members *pb.MemberListResponse
			members, err = a.MemberList(probe, &pb.MemberListRequest{})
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
			silent = append(silent, fmt.Sprintf("%s: %s", endpoint, c.whyNoAnswer(err, scheme, address, conn.GetState() == connectivity.Ready)))
		default:
			err = a.explain(err)
			closeQuietly(conn)
			return nil, err
		}
		closeQuietly(conn)
	}
	return nil, failf(exitNoAnswer, "%s:\n  %s", problem, strings.Join(silent, "\n  "))
}

// closeQuietly closes a connection whose work is done; an error there changes
// nothing for the user.
func closeQuietly(conn *grpc.ClientConn) { _ = conn.Close() }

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
