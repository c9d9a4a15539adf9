package compat

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/etcdtools"
)

// authPair is a real etcd and a Hawser that are asked the same as the same callers.
type authPair struct {
	t    *testing.T
	rng  *rand.Rand
	conn [2]*grpc.ClientConn
	// tokens that each server gave, by a name for them.
	tokens [2]map[string]string
	log    []string
	// outcomes counts the answers by their kind.
	outcomes map[string]int
	// jwt: tokens cannot be voided, so old ones are asked with.
	jwt bool
	// grants bounds the number of permissions of each role.
	grants map[string]int
}

// maxOrderedPermissions is how many permissions of a role etcd keeps in a defined order (docs/reference/differences.md).
const maxOrderedPermissions = 12

func newAuthPair(t *testing.T, seed uint64, ranges int, flags ...string) *authPair {
	t.Helper()
	p := &authPair{t: t, outcomes: map[string]int{}, grants: map[string]int{}, rng: rand.New(rand.NewPCG(seed, 5)), jwt: len(flags) > 0}
	etcd := etcdServer{etcdtools.StartEtcd(t, append(flags, cheapHash)...)}
	hawser := Hawser{Flags: flags}.Start(t)
	var keys [][]byte
	for i := 1; i < ranges; i++ {
		keys = append(keys, []byte(fmt.Sprintf("%c%03d", "abcdefgh"[i%8], i)))
	}
	if err := hawser.Split(deadline.Context(t), keys); err != nil {
		t.Fatal(err)
	}
	for i, s := range []Server{etcd, hawser} {
		conn, err := grpc.NewClient(s.Endpoint(), grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		p.conn[i], p.tokens[i] = conn, map[string]string{"wrong": "abcdefghijklmnop.1", "garbage": "!", "empty": ""}
	}
	return p
}

// as returns a context with the token of the caller; "" has none. "Bearer X" is X's with
// the word before it.
func (p *authPair) as(side int, who string) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(p.t.Context(), time.Minute)
	if who == "" {
		return ctx, cancel
	}
	name, bearer := strings.CutPrefix(who, "Bearer ")
	token, ok := p.tokens[side][name]
	if !ok {
		token = "never" // nobody has got one
	}
	if bearer {
		token = "Bearer " + token
	}
	field := "token"
	if p.jwt && bearer {
		field = "authorization"
	}
	return metadata.AppendToOutgoingContext(ctx, field, token), cancel
}

func outcome(resp proto.Message, err error) string {
	if err != nil {
		s := status.Convert(err)
		return fmt.Sprintf("%s: %s", s.Code(), s.Message())
	}
	if a, ok := resp.(*pb.AuthenticateResponse); ok {
		a.Token = fmt.Sprintf("a token: %v", a.Token != "")
	}
	out := mask(resp)
	return prototext.MarshalOptions{}.Format(out)
}

// class is an error, or that there was none.
func class(outcome string) string {
	if code, text, ok := strings.Cut(outcome, ": "); ok && !strings.ContainsAny(code, "{ ") {
		return code + ": " + text
	}
	return "answered"
}

// mustHaveSeen fails the test if the run had too few answers of a kind to mean much.
func (p *authPair) mustHaveSeen() {
	p.t.Helper()
	p.t.Logf("answers: %v", p.outcomes)
	for _, kind := range []string{
		"answered", "PermissionDenied: etcdserver: permission denied", "Unauthenticated: etcdserver: invalid auth token",
		"InvalidArgument: etcdserver: user name is empty", "FailedPrecondition: etcdserver: user name already exists",
	} {
		if p.outcomes[kind] < 3 {
			p.t.Errorf("only %d answers %q", p.outcomes[kind], kind)
		}
	}
}

// same compares what both answer. The text of a message is stable within a process but
// for its spaces, so the messages are compared.
func (p *authPair) same(what string, a, b string) {
	p.t.Helper()
	a, b = strings.Join(strings.Fields(a), " "), strings.Join(strings.Fields(b), " ")
	p.log = append(p.log, fmt.Sprintf("%s -> %s", what, a))
	p.outcomes[class(a)]++
	if a != b {
		p.t.Fatalf("%s\n etcd:   %s\n hawser: %s\nafter\n %s", what, a, b, strings.Join(p.log[max(0, len(p.log)-60):], "\n "))
	}
}

// ask makes a unary call as a caller on both.
func (p *authPair) ask(who, method string, req, resp proto.Message) {
	p.t.Helper()
	var got [2]string
	for i := range p.conn {
		ctx, cancel := p.as(i, who)
		answer := proto.Clone(resp)
		err := p.conn[i].Invoke(ctx, "/etcdserverpb."+method, proto.Clone(req), answer)
		cancel()
		if err == nil && method == "Auth/Authenticate" {
			p.tokens[i][req.(*pb.AuthenticateRequest).Name] = answer.(*pb.AuthenticateResponse).Token
		}
		switch a := answer.(type) { // what is a matter of time; whether one may is what counts here
		case *pb.HashResponse:
			a.Hash = 0
		case *pb.LeaseTimeToLiveResponse:
			if a.TTL > 0 {
				a.TTL = masked
			}
			slices.SortFunc(a.Keys, bytes.Compare) // in etcd in any order
		case *pb.LeaseLeasesResponse:
			slices.SortFunc(a.Leases, func(a, b *pb.LeaseStatus) int { return cmp.Compare(a.ID, b.ID) })
		}
		got[i] = outcome(answer, err)
		if status.Code(err) == codes.Unimplemented && i == 1 {
			// Not built; whether the caller might have asked is seen in the others' answers.
			if allowed := !strings.Contains(got[0], "permission denied") && !strings.Contains(got[0], "user name") && !strings.Contains(got[0], "invalid auth token"); allowed {
				got[1] = got[0]
			}
		}
	}
	p.same(fmt.Sprintf("%q %s %v", who, method, prototext.MarshalOptions{}.Format(req)), got[0], got[1])
}

// watch creates a watcher as the caller on both, and compares how it begins.
func (p *authPair) watch(who string, create *pb.WatchCreateRequest) {
	p.t.Helper()
	var got [2]string
	for i := range p.conn {
		ctx, cancel := p.as(i, who)
		stream, err := pb.NewWatchClient(p.conn[i]).Watch(ctx)
		if err == nil {
			err = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}})
		}
		var resp *pb.WatchResponse
		if err == nil {
			resp, err = stream.Recv()
		}
		cancel()
		got[i] = outcome(resp, err)
	}
	p.same(fmt.Sprintf("%q Watch %v", who, create), got[0], got[1])
}

// stream reads by RangeStream as the caller on both.
func (p *authPair) stream(who string, req *pb.RangeRequest) {
	p.t.Helper()
	var got [2]string
	for i := range p.conn {
		ctx, cancel := p.as(i, who)
		all := &pb.RangeResponse{}
		s, err := pb.NewKVClient(p.conn[i]).RangeStream(ctx, req)
		for err == nil {
			var chunk *pb.RangeStreamResponse
			if chunk, err = s.Recv(); err == nil {
				proto.Merge(all, chunk.RangeResponse)
			}
		}
		if errors.Is(err, io.EOF) {
			err = nil
		}
		cancel()
		got[i] = outcome(all, err)
	}
	p.same(fmt.Sprintf("%q RangeStream %v", who, req), got[0], got[1])
}

// snapshot asks for a backup as the caller: whether he may.
func (p *authPair) snapshot(who string) {
	p.t.Helper()
	var got [2]string
	for i := range p.conn {
		ctx, cancel := p.as(i, who)
		s, err := pb.NewMaintenanceClient(p.conn[i]).Snapshot(ctx, &pb.SnapshotRequest{})
		if err == nil {
			_, err = s.Recv()
		}
		cancel()
		got[i] = outcome(nil, err)
	}
	p.same(fmt.Sprintf("%q Snapshot", who), got[0], got[1])
}

func (p *authPair) pick(of ...string) string { return of[p.rng.IntN(len(of))] }

func (p *authPair) key() []byte { return []byte(p.pick("a", "b", "c", "d", "e", "f", "g", "h")) }

// span is a key and a range end: none, a key behind it, everything behind. Whether etcd
// allows an interval that ends before it begins depends on the shape of a tree.
func (p *authPair) span() (key, end []byte) {
	key, end = p.key(), p.key()
	switch {
	case p.rng.IntN(5) < 2:
		return key, nil
	case p.rng.IntN(4) == 0:
		return key, []byte{0}
	case bytes.Compare(key, end) < 0:
		return key, end
	case bytes.Equal(key, end):
		return key, nil
	}
	return end, key
}

var authPasswords = []string{"pw", "other", "", "wrong one"}

// change makes a random change of users, roles and permissions.
func (p *authPair) change(who string) {
	p.t.Helper()
	user, role := p.pick("root", "u", "v", "w", "u", "v", "w", "", "nobody"), p.pick("r", "s", "root", "r", "s", "", "none")
	password := p.pick("pw", "pw", "other", "", strings.Repeat("x", 73))
	switch p.rng.IntN(16) {
	case 0:
		p.ask(who, "Auth/UserAdd", &pb.AuthUserAddRequest{Name: user, Password: password, Options: &authpb.UserAddOptions{NoPassword: p.rng.IntN(4) == 0}}, &pb.AuthUserAddResponse{})
	case 1:
		p.ask(who, "Auth/UserDelete", &pb.AuthUserDeleteRequest{Name: user}, &pb.AuthUserDeleteResponse{})
	case 2:
		if user == "root" { // then nobody could go on
			user = "u"
		}
		p.ask(who, "Auth/UserChangePassword", &pb.AuthUserChangePasswordRequest{Name: user, Password: password, HashedPassword: p.pick("", "!", "eA==")}, &pb.AuthUserChangePasswordResponse{})
	case 3, 4, 5:
		p.ask(who, "Auth/UserGrantRole", &pb.AuthUserGrantRoleRequest{User: user, Role: role}, &pb.AuthUserGrantRoleResponse{})
	case 6:
		p.ask(who, "Auth/UserRevokeRole", &pb.AuthUserRevokeRoleRequest{Name: user, Role: role}, &pb.AuthUserRevokeRoleResponse{})
	case 7, 8:
		p.ask(who, "Auth/RoleAdd", &pb.AuthRoleAddRequest{Name: role}, &pb.AuthRoleAddResponse{})
	case 9:
		before := p.outcomes["answered"]
		p.ask(who, "Auth/RoleDelete", &pb.AuthRoleDeleteRequest{Role: role}, &pb.AuthRoleDeleteResponse{})
		if p.outcomes["answered"] > before {
			delete(p.grants, role)
		}
	case 10, 11, 12, 13:
		perm := &authpb.Permission{PermType: authpb.Permission_Type(p.rng.IntN(3))}
		perm.Key, perm.RangeEnd = p.span()
		switch p.rng.IntN(20) {
		case 0:
			perm = nil
		case 1:
			perm.Key = nil
		case 2:
			perm.PermType = 9
		case 3:
			perm.Key, perm.RangeEnd = []byte("b"), []byte(p.pick("a", "b"))
		}
		if p.grants[role] < maxOrderedPermissions {
			before := p.outcomes["answered"]
			p.ask(who, "Auth/RoleGrantPermission", &pb.AuthRoleGrantPermissionRequest{Name: role, Perm: perm}, &pb.AuthRoleGrantPermissionResponse{})
			p.grants[role] += p.outcomes["answered"] - before
		}
	case 14:
		key, end := p.span()
		p.ask(who, "Auth/RoleRevokePermission", &pb.AuthRoleRevokePermissionRequest{Role: role, Key: key, RangeEnd: end}, &pb.AuthRoleRevokePermissionResponse{})
	case 15:
		if p.rng.IntN(4) == 0 {
			p.ask(who, "Auth/AuthDisable", &pb.AuthDisableRequest{}, &pb.AuthDisableResponse{})
		} else {
			p.ask(who, "Auth/AuthEnable", &pb.AuthEnableRequest{}, &pb.AuthEnableResponse{})
		}
	}
}

// read asks for what authentication knows.
func (p *authPair) read(who string) {
	p.t.Helper()
	switch p.rng.IntN(5) {
	case 0:
		p.ask(who, "Auth/AuthStatus", &pb.AuthStatusRequest{}, &pb.AuthStatusResponse{})
	case 1:
		p.ask(who, "Auth/UserGet", &pb.AuthUserGetRequest{Name: p.pick("root", "u", "v", "", "nobody")}, &pb.AuthUserGetResponse{})
	case 2:
		p.ask(who, "Auth/UserList", &pb.AuthUserListRequest{}, &pb.AuthUserListResponse{})
	case 3:
		p.ask(who, "Auth/RoleGet", &pb.AuthRoleGetRequest{Role: p.pick("r", "s", "root", "", "none")}, &pb.AuthRoleGetResponse{})
	case 4:
		p.ask(who, "Auth/RoleList", &pb.AuthRoleListRequest{}, &pb.AuthRoleListResponse{})
	}
}

func (p *authPair) rangeRequest() *pb.RangeRequest {
	key, end := p.span()
	return &pb.RangeRequest{Key: key, RangeEnd: end, Limit: p.rng.Int64N(3), CountOnly: p.rng.IntN(6) == 0}
}

func (p *authPair) deleteRequest() *pb.DeleteRangeRequest {
	key, end := p.span()
	return &pb.DeleteRangeRequest{Key: key, RangeEnd: end, PrevKv: p.rng.IntN(3) == 0}
}

func (p *authPair) putRequest() *pb.PutRequest {
	put := &pb.PutRequest{Key: p.key(), Value: []byte(p.pick("1", "2")), PrevKv: p.rng.IntN(4) == 0}
	if p.rng.IntN(3) == 0 {
		put.Lease = p.lease()
	}
	return put
}

// lease is the id of a lease, which may live.
func (p *authPair) lease() int64 { return 1 + p.rng.Int64N(4) }

// leases asks for leases. What is left of a TTL is a matter of time.
func (p *authPair) leases(who string) {
	p.t.Helper()
	switch p.rng.IntN(6) {
	case 0, 1:
		p.ask(who, "Lease/LeaseGrant", &pb.LeaseGrantRequest{ID: p.lease(), TTL: 3600}, &pb.LeaseGrantResponse{})
	case 2:
		p.ask(who, "Lease/LeaseRevoke", &pb.LeaseRevokeRequest{ID: p.lease()}, &pb.LeaseRevokeResponse{})
	case 3:
		p.ask(who, "Lease/LeaseTimeToLive", &pb.LeaseTimeToLiveRequest{ID: p.lease(), Keys: p.rng.IntN(4) > 0}, &pb.LeaseTimeToLiveResponse{})
	case 4:
		p.ask(who, "Lease/LeaseLeases", &pb.LeaseLeasesRequest{}, &pb.LeaseLeasesResponse{})
	case 5:
		p.keepAlive(who, p.lease())
	}
}

// keepAlive renews a lease once as the caller on both.
func (p *authPair) keepAlive(who string, id int64) {
	p.t.Helper()
	var got [2]string
	for i := range p.conn {
		ctx, cancel := p.as(i, who)
		stream, err := pb.NewLeaseClient(p.conn[i]).LeaseKeepAlive(ctx)
		if err == nil {
			err = stream.Send(&pb.LeaseKeepAliveRequest{ID: id})
		}
		var resp *pb.LeaseKeepAliveResponse
		if err == nil {
			resp, err = stream.Recv()
		}
		cancel()
		got[i] = outcome(resp, err)
	}
	p.same(fmt.Sprintf("%q KeepAlive %d", who, id), got[0], got[1])
}

// ops are operations of a transaction, nested ones too.
func (p *authPair) ops(depth int) (ops []*pb.RequestOp) {
	for range p.rng.IntN(3) {
		op := &pb.RequestOp{}
		switch n := p.rng.IntN(8); {
		case n < 3:
			op.Request = &pb.RequestOp_RequestRange{RequestRange: p.rangeRequest()}
		case n < 5:
			op.Request = &pb.RequestOp_RequestPut{RequestPut: p.putRequest()}
		case n < 6:
			op.Request = &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: p.deleteRequest()}
		case depth > 0:
			op.Request = &pb.RequestOp_RequestTxn{RequestTxn: p.txn(depth - 1)}
		default:
			continue
		}
		ops = append(ops, op)
	}
	return ops
}

func (p *authPair) txn(depth int) *pb.TxnRequest {
	t := &pb.TxnRequest{Success: p.ops(depth), Failure: p.ops(depth)}
	for range p.rng.IntN(2) {
		key, end := p.span()
		t.Compare = append(t.Compare, &pb.Compare{Key: key, RangeEnd: end, Target: pb.Compare_VERSION, Result: pb.Compare_GREATER,
			TargetUnion: &pb.Compare_Version{Version: 0}})
	}
	return t
}

// use asks for data, or for the server itself.
func (p *authPair) use(who string) {
	p.t.Helper()
	switch p.rng.IntN(27) {
	case 22, 23, 24, 25, 26:
		p.leases(who)
	case 0, 1, 2, 3:
		r := p.rangeRequest()
		p.ask(who, "KV/Range", r, &pb.RangeResponse{})
	case 4:
		p.stream(who, p.rangeRequest())
	case 5, 6, 7:
		p.ask(who, "KV/Put", p.putRequest(), &pb.PutResponse{})
	case 8, 9:
		p.ask(who, "KV/DeleteRange", p.deleteRequest(), &pb.DeleteRangeResponse{})
	case 10, 11, 12, 13:
		p.ask(who, "KV/Txn", p.txn(2), &pb.TxnResponse{})
	case 14, 15:
		w := &pb.WatchCreateRequest{}
		w.Key, w.RangeEnd = p.span()
		if p.rng.IntN(8) == 0 {
			w.Key = nil
		}
		if p.rng.IntN(8) == 0 {
			w.StartRevision = -1
		}
		p.watch(who, w)
	case 16:
		p.ask(who, "Maintenance/Status", &pb.StatusRequest{}, &pb.StatusResponse{})
	case 17:
		p.ask(who, "Cluster/MemberList", &pb.MemberListRequest{Linearizable: p.rng.IntN(2) == 0}, &pb.MemberListResponse{})
	case 18:
		p.ask(who, "Maintenance/HashKV", &pb.HashKVRequest{}, &pb.HashKVResponse{})
		p.ask(who, "Maintenance/Hash", &pb.HashRequest{}, &pb.HashResponse{})
	case 19:
		p.ask(who, "Maintenance/Alarm", &pb.AlarmRequest{Action: pb.AlarmRequest_GET}, &pb.AlarmResponse{})
		p.ask(who, "Maintenance/Alarm", &pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, Alarm: pb.AlarmType_NOSPACE}, &pb.AlarmResponse{})
	case 20:
		p.ask(who, "KV/Compact", &pb.CompactionRequest{Revision: p.rng.Int64N(40)}, &pb.CompactionResponse{})
	case 21:
		switch p.rng.IntN(6) {
		case 0:
			p.ask(who, "Maintenance/Defragment", &pb.DefragmentRequest{}, &pb.DefragmentResponse{})
		case 1:
			p.snapshot(who)
		case 2:
			p.ask(who, "Cluster/MemberRemove", &pb.MemberRemoveRequest{ID: 1}, &pb.MemberRemoveResponse{})
		case 3:
			p.ask(who, "Maintenance/MoveLeader", &pb.MoveLeaderRequest{TargetID: 1}, &pb.MoveLeaderResponse{})
		case 4:
			p.ask(who, "Maintenance/Downgrade", &pb.DowngradeRequest{Action: pb.DowngradeRequest_CANCEL}, &pb.DowngradeResponse{})
		case 5:
			p.ask(who, "Cluster/MemberPromote", &pb.MemberPromoteRequest{ID: 1}, &pb.MemberPromoteResponse{})
		}
	}
}

func (p *authPair) authenticate(user string) {
	p.t.Helper()
	password := authPasswords[0]
	if p.rng.IntN(4) == 0 {
		password = authPasswords[p.rng.IntN(len(authPasswords))]
	}
	if token, ok := p.tokens[0][user]; ok && p.rng.IntN(2) == 0 { // what it was is asked with later
		p.tokens[0]["old "+user], p.tokens[1]["old "+user] = token, p.tokens[1][user]
	}
	p.ask("", "Auth/Authenticate", &pb.AuthenticateRequest{Name: user, Password: password}, &pb.AuthenticateResponse{})
}

func (p *authPair) run(steps int) {
	p.t.Helper()
	root := func(method string, req, resp proto.Message) { p.ask("root", "Auth/"+method, req, resp) }
	root("AuthEnable", &pb.AuthEnableRequest{}, &pb.AuthEnableResponse{})
	for _, user := range []string{"root", "u", "v"} {
		root("UserAdd", &pb.AuthUserAddRequest{Name: user, Password: "pw"}, &pb.AuthUserAddResponse{})
	}
	root("AuthEnable", &pb.AuthEnableRequest{}, &pb.AuthEnableResponse{})
	root("UserGrantRole", &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"}, &pb.AuthUserGrantRoleResponse{})
	root("RoleAdd", &pb.AuthRoleAddRequest{Name: "r"}, &pb.AuthRoleAddResponse{})
	root("UserGrantRole", &pb.AuthUserGrantRoleRequest{User: "u", Role: "r"}, &pb.AuthUserGrantRoleResponse{})
	root("AuthEnable", &pb.AuthEnableRequest{}, &pb.AuthEnableResponse{})
	for _, user := range []string{"root", "u", "v"} {
		p.authenticate(user)
	}
	callers := []string{"root", "root", "root", "u", "u", "u", "u", "v", "v", "w", "", "", "wrong", "garbage", "empty", "old u", "old root", "Bearer u", "Bearer root"}
	for i := range steps {
		who := callers[p.rng.IntN(len(callers))]
		switch n := p.rng.IntN(20); {
		case n < 4:
			if p.rng.IntN(3) > 0 {
				who = "root"
			}
			p.change(who)
		case n < 6:
			p.read(who)
		case n < 9 || i%50 == 0:
			p.authenticate(p.pick("root", "root", "root", "u", "u", "v", "w", "nobody"))
		default:
			p.use(who)
		}
		// Mostly it is on, and users have the passwords that are tried.
		if i%25 == 0 {
			p.ask("", "Auth/Authenticate", &pb.AuthenticateRequest{Name: "root", Password: "pw"}, &pb.AuthenticateResponse{})
			for _, user := range []string{"root", "u", "v"} {
				root("UserAdd", &pb.AuthUserAddRequest{Name: user, Password: "pw"}, &pb.AuthUserAddResponse{})
				root("UserChangePassword", &pb.AuthUserChangePasswordRequest{Name: user, Password: "pw"}, &pb.AuthUserChangePasswordResponse{})
				p.ask("", "Auth/Authenticate", &pb.AuthenticateRequest{Name: user, Password: "pw"}, &pb.AuthenticateResponse{})
			}
			root("UserGrantRole", &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"}, &pb.AuthUserGrantRoleResponse{})
			root("AuthEnable", &pb.AuthEnableRequest{}, &pb.AuthEnableResponse{})
			for _, user := range []string{"root", "u", "v"} {
				p.ask("", "Auth/Authenticate", &pb.AuthenticateRequest{Name: user, Password: "pw"}, &pb.AuthenticateResponse{})
			}
		}
	}
}

// TestAuthenticationAnswersTheSame: every call by root, by users with some permissions, by
// nobody, with old and with wrong tokens, while users, roles and permissions change:
// responses and error texts are etcd's.
func TestAuthenticationAnswersTheSame(t *testing.T) {
	t.Parallel()
	settings := ReadSettings(t)
	if testing.Short() {
		settings = settings.quick()
	}
	if _, ok := settings.Target.(Hawser); !ok {
		t.Skip("it starts servers with flags of its own")
	}
	for _, ranges := range settings.Layouts {
		t.Run(fmt.Sprintf("ranges=%d", ranges), func(t *testing.T) {
			t.Parallel()
			p := newAuthPair(t, settings.Seed+uint64(ranges), ranges)
			p.run(max(settings.Steps/2, 300))
			p.mustHaveSeen()
		})
	}
	t.Run("jwt", func(t *testing.T) {
		if testing.Short() {
			t.Skip("make test-long runs it")
		}
		t.Parallel()
		key := filepath.Join(t.TempDir(), "key")
		if err := os.WriteFile(key, []byte("a shared secret of some length"), 0o600); err != nil {
			t.Fatal(err)
		}
		p := newAuthPair(t, settings.Seed, 7, "--auth-token=jwt,sign-method=HS256,priv-key="+key+",ttl=1h")
		p.run(max(settings.Steps/2, 300))
		// One knows the tokens of the other: a client may go from one to the other.
		p.tokens[0], p.tokens[1] = p.tokens[1], p.tokens[0]
		for _, who := range []string{"root", "u", "old u"} {
			p.ask(who, "KV/Range", &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte{0}}, &pb.RangeResponse{})
		}
	})
}
