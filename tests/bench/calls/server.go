package main

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/hawser-kv/hawser/tests/bench/harness"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

// A server starts with storedKeys small values under storedPrefix, one large value, and a user who may use all keys.
const (
	storedKeys     = 10_000
	storedPrefix   = "stored/"
	largeKey       = "large"
	user, password = "app", "the password of the benchmark"
)

var smallValue, largeValue = randomBytes(256), randomBytes(100 << 10)

func randomBytes(n int) []byte {
	b := make([]byte, n)
	_, _ = rand.Read(b) // It never fails.
	return b
}

func storedKey(i int) []byte { return fmt.Appendf(nil, "%s%05d", storedPrefix, i) }

// server is one member of etcd or Hawser, with the means to call it through one interface.
type server struct {
	*harness.Cluster
	system, binary string
	conns          []grpc.ClientConnInterface
	web            web
	// tokens has those of user and root, if authentication is on.
	tokens map[string]string
}

func start(ctx context.Context, o options, system, via string) (_ *server, err error) {
	s := &server{system: system}
	if s.binary, err = harness.Binary(system, o.hawser); err != nil {
		return nil, err
	}
	opt := processes.Options{Binary: s.binary, Dir: o.dir, Members: 1, Flags: []string{"--enable-pprof"}}
	switch {
	case via == viaLogin:
		opt.Flags, opt.ClientTLS = append(opt.Flags, "--auto-tls"), &tls.Config{InsecureSkipVerify: true}
	case via == viaProxy && system == "hawser":
		opt.Flags = append(opt.Flags, "--accept-proxies")
	}
	if s.Cluster, err = harness.Start(ctx, opt); err != nil {
		return nil, err
	}
	if err = s.fill(ctx); err == nil {
		err = s.open(ctx, o, via, opt.ClientTLS)
	}
	if err != nil {
		s.Stop()
		return nil, err
	}
	return s, nil
}

// fill stores what the calls read.
func (s *server) fill(ctx context.Context) error {
	if s.system == "hawser" {
		if err := s.AwaitVersion(ctx); err != nil {
			return err
		}
	}
	const batch = 100
	kv, auth := pb.NewKVClient(s.Conns[0]), pb.NewAuthClient(s.Conns[0])
	everything := &authpb.Permission{PermType: authpb.Permission_READWRITE, Key: []byte{0}, RangeEnd: []byte{0}}
	return errors.Join(
		harness.Each(ctx, 4, storedKeys/batch, func(ctx context.Context, _, i int) error {
			txn := new(pb.TxnRequest)
			for k := range batch {
				txn.Success = append(txn.Success, harness.PutOp(storedKey(i*batch+k), randomBytes(len(smallValue))))
			}
			return errorOf(kv.Txn(ctx, txn))
		}),
		errorOf(kv.Put(ctx, &pb.PutRequest{Key: []byte(largeKey), Value: largeValue})),
		errorOf(auth.RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: user})),
		errorOf(auth.RoleGrantPermission(ctx, &pb.AuthRoleGrantPermissionRequest{Name: user, Perm: everything})),
		errorOf(auth.UserAdd(ctx, &pb.AuthUserAddRequest{Name: user, Password: password})),
		errorOf(auth.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: user, Role: user})),
	)
}

func errorOf[T any](_ T, err error) error { return err }

// open sets an interface up, and connects to it.
func (s *server) open(ctx context.Context, o options, via string, secure *tls.Config) (err error) {
	switch {
	case via == viaLogin:
		err = s.logIn(ctx)
	case via == viaProxy && s.system == "etcd":
		_, err = s.StartEtcdProxy(ctx)
	case via == viaProxy:
		_, err = s.StartProxy(ctx, "--enable-pprof")
	}
	if err != nil {
		return err
	}
	s.web = web{s.Entries()[0].ClientURL(), &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: o.clients, TLSClientConfig: secure}}}
	if via == viaJSON {
		s.conns = append(s.conns, s.web)
		return nil
	}
	conns, err := s.Connect(s.Entries(), o.conns)
	for _, conn := range conns {
		s.conns = append(s.conns, conn)
	}
	return err
}

// logIn turns authentication on, and gets the tokens.
func (s *server) logIn(ctx context.Context) error {
	auth := pb.NewAuthClient(s.Conns[0])
	err := errors.Join(
		errorOf(auth.RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: "root"})),
		errorOf(auth.UserAdd(ctx, &pb.AuthUserAddRequest{Name: "root", Password: password})),
		errorOf(auth.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"})),
		errorOf(auth.AuthEnable(ctx, &pb.AuthEnableRequest{})),
	)
	s.tokens = map[string]string{}
	for _, name := range []string{user, "root"} {
		resp, failed := auth.Authenticate(ctx, &pb.AuthenticateRequest{Name: name, Password: password})
		s.tokens[name], err = resp.GetToken(), errors.Join(err, failed)
	}
	return err
}

// client is one of the clients of a call.
type client struct {
	grpc.ClientConnInterface
	web web
	// name differs for each call and client.
	name string
}

// client returns the nth client of a call.
func (s *server) client(c call, n int) client {
	conn, token := s.conns[n%len(s.conns)], s.tokens[user]
	if c.pastEtcdProxy && s.system == "etcd" && len(s.Proxies) > 0 {
		conn = s.Conns[0]
	}
	if c.asRoot {
		token = s.tokens["root"]
	}
	if token != "" {
		conn = loggedIn{conn, token}
	}
	return client{conn, s.web, fmt.Sprintf("%s/%03d", c.name, n)}
}

// loggedIn sends a token with each call.
type loggedIn struct {
	conn  grpc.ClientConnInterface
	token string
}

func (l loggedIn) Invoke(ctx context.Context, method string, request, response any, opts ...grpc.CallOption) error {
	return l.conn.Invoke(metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, l.token), method, request, response, opts...)
}

func (l loggedIn) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	return l.conn.NewStream(metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, l.token), desc, method, opts...)
}
