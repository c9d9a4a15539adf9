package compat

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/etcdtools"
	"github.com/hawser-kv/hawser/tests/support/ports"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// memberCall is a call as gRPC and the gateway name it.
type memberCall struct {
	method, path string
	response     proto.Message
}

var (
	callAdd     = memberCall{pb.Cluster_MemberAdd_FullMethodName, "cluster/member/add", &pb.MemberAddResponse{}}
	callRemove  = memberCall{pb.Cluster_MemberRemove_FullMethodName, "cluster/member/remove", &pb.MemberRemoveResponse{}}
	callUpdate  = memberCall{pb.Cluster_MemberUpdate_FullMethodName, "cluster/member/update", &pb.MemberUpdateResponse{}}
	callPromote = memberCall{pb.Cluster_MemberPromote_FullMethodName, "cluster/member/promote", &pb.MemberPromoteResponse{}}
	callList    = memberCall{pb.Cluster_MemberList_FullMethodName, "cluster/member/list", &pb.MemberListResponse{}}
	callRange   = memberCall{pb.KV_Range_FullMethodName, "kv/range", &pb.RangeResponse{}}
	callPut     = memberCall{pb.KV_Put_FullMethodName, "kv/put", &pb.PutResponse{}}
	callTxn     = memberCall{pb.KV_Txn_FullMethodName, "kv/txn", &pb.TxnResponse{}}
	callGrant   = memberCall{pb.Lease_LeaseGrant_FullMethodName, "lease/grant", &pb.LeaseGrantResponse{}}
	callStatus  = memberCall{pb.Maintenance_Status_FullMethodName, "maintenance/status", &pb.StatusResponse{}}
	callAlarm   = memberCall{pb.Maintenance_Alarm_FullMethodName, "maintenance/alarm", &pb.AlarmResponse{}}
	callHashKV  = memberCall{pb.Maintenance_HashKV_FullMethodName, "maintenance/hashkv", &pb.HashKVResponse{}}
	callMove    = memberCall{pb.Maintenance_MoveLeader_FullMethodName, "maintenance/transfer-leadership", &pb.MoveLeaderResponse{}}
	callLogin   = memberCall{pb.Auth_Authenticate_FullMethodName, "auth/authenticate", &pb.AuthenticateResponse{}}
)

// memberScript changes the members of one cluster and keeps a transcript, in which IDs and
// addresses are replaced by names.
type memberScript struct {
	*processes.Cluster
	t       *testing.T
	gateway bool
	conns   map[*processes.Member]*grpc.ClientConn
	token   string
	names   []string // pairs for a strings.Replacer
	lines   []string
}

func newMemberScript(t *testing.T, binary string, gateway bool) *memberScript {
	s := &memberScript{t: t, gateway: gateway, conns: map[*processes.Member]*grpc.ClientConn{}, Cluster: processes.Run(t, processes.Options{
		Binary: binary, Dir: testcluster.Dir(t), Members: 1, Flags: []string{"--unsafe-no-fsync", "--quota-backend-bytes", "2147483648", cheapHash},
	})}
	s.connect(s.Members[0])
	return s
}

func (s *memberScript) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *memberScript) connect(m *processes.Member) {
	conn, err := m.Conn()
	s.check(err)
	s.t.Cleanup(func() { _ = conn.Close() }) // nothing is under way
	s.conns[m] = conn
	s.names = append(s.names, m.Client+`"`, m.Name+`-client"`, m.Peer+`"`, m.Name+`-peer"`)
}

func (s *memberScript) newMember() *processes.Member {
	m, err := s.NewMember()
	s.check(err)
	s.connect(m)
	return m
}

// spareURL returns a reserved peer URL at which nothing listens.
func (s *memberScript) spareURL(name string) []string {
	address := ports.Loopback(s.t)
	s.names = append(s.names, address+`"`, name+`"`)
	return []string{"http://" + address}
}

func (s *memberScript) name(id uint64, name string) uint64 {
	s.names = append(s.names, strconv.FormatUint(id, 10), name, strconv.FormatUint(id, 16), name)
	return id
}

// try makes a call. It returns the outcome with a JSON body, and the response if it is a success.
func (s *memberScript) try(m *processes.Member, c memberCall, request proto.Message) (outcome string, body []byte, response proto.Message) {
	ctx, cancel := context.WithTimeout(s.t.Context(), answerWithin)
	defer cancel()
	response = proto.Clone(c.response)
	if s.gateway {
		text, err := protojson.Marshal(request)
		s.check(err)
		code, body := s.http(ctx, m, http.MethodPost, "/v3/"+c.path, text)
		if code != http.StatusOK {
			return strconv.Itoa(code), body, nil
		}
		s.check(protojson.Unmarshal(body, response))
		return "200", body, response
	}
	if s.token != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, s.token)
	}
	if err := s.conns[m].Invoke(ctx, c.method, request, response); err != nil {
		return status.Code(err).String(), []byte(strconv.Quote(status.Convert(err).Message())), nil
	}
	body, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(response)
	s.check(err)
	return "OK", body, response
}

func (s *memberScript) http(ctx context.Context, m *processes.Member, method, path string, body []byte) (int, []byte) {
	request, err := http.NewRequestWithContext(ctx, method, m.ClientURL()+path, bytes.NewReader(body))
	s.check(err)
	if s.token != "" {
		request.Header.Set("Authorization", s.token)
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return 0, []byte(strconv.Quote(err.Error()))
	}
	defer response.Body.Close()
	body, err = io.ReadAll(response.Body)
	s.check(err)
	return response.StatusCode, body
}

// ask records the answer to a call, once it contains none of the texts that mean "not yet".
func (s *memberScript) ask(what string, m *processes.Member, c memberCall, request proto.Message, notYet ...string) (response proto.Message) {
	s.t.Helper()
	var outcome string
	var body []byte
	s.until(func() string { return fmt.Sprintf("%s: %s", what, body) }, func() bool {
		outcome, body, response = s.try(m, c, request)
		return !slices.ContainsFunc(notYet, func(text string) bool { return bytes.Contains(body, []byte(text)) })
	})
	s.lines = append(s.lines, what+"\x00"+outcome+"\x00"+string(body))
	return response
}

// succeed is ask for a call on which the rest of the script depends.
func (s *memberScript) succeed(what string, m *processes.Member, c memberCall, request proto.Message, notYet ...string) proto.Message {
	s.t.Helper()
	response := s.ask(what, m, c, request, notYet...)
	if response == nil {
		s.t.Fatalf("%q", s.lines[len(s.lines)-1])
	}
	return response
}

func (s *memberScript) until(what func() string, done func() bool) {
	s.t.Helper()
	pace, deadline := time.NewTicker(50*time.Millisecond), time.After(answerWithin)
	defer pace.Stop()
	for !done() {
		s.check(s.Ended())
		select {
		case <-pace.C:
		case <-deadline:
			s.t.Fatalf("waited too long for %s", what())
		}
	}
}

func (s *memberScript) note(what string, value any) {
	s.lines = append(s.lines, what+"\x00\x00"+strconv.Quote(fmt.Sprint(value)))
}

// probe records a member's health endpoints and the metrics whose names contain one of the texts.
func (s *memberScript) probe(what string, m *processes.Member, metrics ...string) {
	for _, path := range []string{"/livez", "/readyz", "/readyz/non_learner", "/readyz?exclude=non_learner", "/health", "/health?serializable=true"} {
		code, body := s.http(deadline.Context(s.t), m, http.MethodGet, path, nil)
		s.note(what+" "+path, fmt.Sprint(code, slices.Sorted(strings.Lines(string(body)))))
	}
	_, body := s.http(deadline.Context(s.t), m, http.MethodGet, "/metrics", nil)
	var samples []string
	for line := range strings.Lines(strings.NewReplacer(s.names...).Replace(string(body))) {
		if slices.ContainsFunc(metrics, func(name string) bool { return strings.HasPrefix(line, name) }) {
			samples = append(samples, line)
		}
	}
	slices.Sort(samples)
	s.note(what+" metrics", samples)
}

// awaitStarted waits until a member lists another with its name.
func (s *memberScript) awaitStarted(via, m *processes.Member) {
	s.until(func() string { return m.Name + " to start" }, func() bool {
		_, body, _ := s.try(via, callList, &pb.MemberListRequest{Linearizable: true})
		return bytes.Contains(body, []byte(strconv.Quote(m.Name)))
	})
}

func (s *memberScript) login(user string) {
	s.token = ""
	response := s.succeed("log in as "+user, s.Members[0], callLogin, &pb.AuthenticateRequest{Name: user, Password: user})
	s.token = response.(*pb.AuthenticateResponse).Token
}

// transcript returns the recorded answers in a form that can be compared.
func (s *memberScript) transcript() (lines []string) {
	local := []string{"cluster_id", "raft_term", "token", "version", "dbSize", "dbSizeInUse", "raftIndex", "raftTerm", "raftAppliedIndex"}
	for _, line := range s.lines {
		parts := strings.Split(strings.NewReplacer(s.names...).Replace(line), "\x00")
		var value any
		if err := json.Unmarshal([]byte(parts[2]), &value); err != nil {
			value = parts[2]
		}
		if object, ok := value.(map[string]any); ok {
			delete(object, "storageVersion")        // a new member of etcd sets it some time after its start
			members, _ := object["members"].([]any) // in the order of their random IDs
			slices.SortFunc(members, func(a, b any) int { return cmp.Compare(fmt.Sprint(a), fmt.Sprint(b)) })
		}
		text, err := json.Marshal(withoutLocal(value, local))
		s.check(err)
		lines = append(lines, fmt.Sprintf("%s: %s %s", parts[0], parts[1], text))
	}
	return lines
}

func (s *memberScript) run() {
	const unhealthy, notInSync, onLearner = "unhealthy cluster", "in sync with leader", "not supported for learner"
	n1, n2, n3 := s.Members[0], s.newMember(), s.newMember()
	urls := func(m *processes.Member) []string { return []string{m.PeerURL()} }
	list, key := &pb.MemberListRequest{Linearizable: true}, []byte("k")
	id1 := s.name(s.succeed("list", n1, callList, list).(*pb.MemberListResponse).Header.MemberId, "id1")
	s.ask("put", n1, callPut, &pb.PutRequest{Key: key})

	for _, bad := range [][]string{nil, {""}, {"nonsense"}, {"ftp://" + n2.Peer}, {n2.PeerURL() + "/path"}, {n2.PeerURL(), "nonsense"}, urls(n1)} {
		s.ask("add with bad URLs", n1, callAdd, &pb.MemberAddRequest{PeerURLs: bad, IsLearner: true})
	}
	for _, id := range []uint64{0, 7} {
		s.ask("remove an unknown member", n1, callRemove, &pb.MemberRemoveRequest{ID: id})
		s.ask("promote an unknown member", n1, callPromote, &pb.MemberPromoteRequest{ID: id})
		s.ask("update an unknown member", n1, callUpdate, &pb.MemberUpdateRequest{ID: id, PeerURLs: urls(n2)})
	}
	s.ask("update to the same URL", n1, callUpdate, &pb.MemberUpdateRequest{ID: id1, PeerURLs: urls(n1)})
	s.ask("promote a voter", n1, callPromote, &pb.MemberPromoteRequest{ID: id1})
	s.ask("remove the only member", n1, callRemove, &pb.MemberRemoveRequest{ID: id1})

	added := s.succeed("add a learner", n1, callAdd, &pb.MemberAddRequest{PeerURLs: s.spareURL("spare"), IsLearner: true}).(*pb.MemberAddResponse)
	id2 := s.name(added.Member.ID, "id2")
	s.ask("add a second learner", n1, callAdd, &pb.MemberAddRequest{PeerURLs: urls(n3), IsLearner: true})
	s.ask("promote before the start", n1, callPromote, &pb.MemberPromoteRequest{ID: id2})
	s.ask("update to a URL in use", n1, callUpdate, &pb.MemberUpdateRequest{ID: id2, PeerURLs: urls(n1)})
	s.ask("remove the only voter", n1, callRemove, &pb.MemberRemoveRequest{ID: id1})
	updated := s.succeed("update the learner", n1, callUpdate, &pb.MemberUpdateRequest{ID: id2, PeerURLs: urls(n2)}).(*pb.MemberUpdateResponse)
	s.check(n2.Join(updated.Members))
	s.awaitStarted(n1, n2)
	s.until(func() string { return "the learner's copy" }, func() bool {
		_, body, _ := s.try(n2, callRange, &pb.RangeRequest{Key: key, Serializable: true})
		return bytes.Contains(body, []byte("kvs"))
	})
	s.ask("list with a learner", n1, callList, list)
	s.askLearner(n2, id2)
	s.probe("learner", n2, "etcd_server_is_learner", "etcd_network_known_peers")
	s.ask("move the leader to the learner", n1, callMove, &pb.MoveLeaderRequest{TargetID: id2})

	s.succeed("promote", n1, callPromote, &pb.MemberPromoteRequest{ID: id2}, notInSync)
	s.ask("put on the promoted member", n2, callPut, &pb.PutRequest{Key: key}, onLearner)
	s.ask("promote again", n1, callPromote, &pb.MemberPromoteRequest{ID: id2})
	s.probe("promoted", n2, "etcd_server_is_learner")

	s.enableAuth()
	for _, user := range []string{"", "user"} {
		if user != "" {
			s.login(user)
		}
		who := " as " + cmp.Or(user, "nobody")
		s.ask("list"+who, n1, callList, list)
		s.ask("add"+who, n1, callAdd, &pb.MemberAddRequest{PeerURLs: urls(n3)})
		s.ask("update"+who, n1, callUpdate, &pb.MemberUpdateRequest{ID: id2, PeerURLs: urls(n2)})
		s.ask("promote"+who, n1, callPromote, &pb.MemberPromoteRequest{ID: id2})
		s.ask("remove"+who, n1, callRemove, &pb.MemberRemoveRequest{ID: id2})
	}
	s.login("root")

	// etcd calls a cluster unhealthy until its members have been connected for five seconds.
	added = s.succeed("add a voter", n1, callAdd, &pb.MemberAddRequest{PeerURLs: urls(n3)}, unhealthy).(*pb.MemberAddResponse)
	id3 := s.name(added.Member.ID, "id3")
	s.ask("add beside an unstarted voter", n1, callAdd, &pb.MemberAddRequest{PeerURLs: s.spareURL("fourth")})
	s.ask("remove beside an unstarted voter", n1, callRemove, &pb.MemberRemoveRequest{ID: id2})
	s.check(n3.Join(added.Members))
	s.awaitStarted(n1, n3)
	s.ask("list three voters", n1, callList, list)

	// A duplicate URL is refused either way, so these additions change nothing. The first waits until
	// n3 counts as healthy, and only then can the second show that its failure has been noticed.
	s.ask("add while all members are up", n1, callAdd, &pb.MemberAddRequest{PeerURLs: urls(n2)}, unhealthy)
	n3.Kill()
	s.ask("add while a member is down", n1, callAdd, &pb.MemberAddRequest{PeerURLs: urls(n2)}, "already exists")
	s.ask("remove a live member while another is down", n1, callRemove, &pb.MemberRemoveRequest{ID: id2})
	s.succeed("remove the dead member", n1, callRemove, &pb.MemberRemoveRequest{ID: id3}, unhealthy)
	s.ask("remove a removed member", n1, callRemove, &pb.MemberRemoveRequest{ID: id3})
	s.ask("update a removed member", n1, callUpdate, &pb.MemberUpdateRequest{ID: id3, PeerURLs: urls(n3)})
	s.ask("promote a removed member", n1, callPromote, &pb.MemberPromoteRequest{ID: id3})

	s.succeed("remove a running member", n1, callRemove, &pb.MemberRemoveRequest{ID: id2}, unhealthy)
	ctx, cancel := context.WithTimeout(s.t.Context(), answerWithin)
	defer cancel()
	code, err := n2.AwaitExit(ctx)
	s.check(err)
	s.note("exit code of the removed member", code)
	s.ask("list at the end", n1, callList, list)
	s.probe("at the end", n1, "etcd_network_known_peers", "etcd_server_learner_promote_successes",
		`etcd_server_learner_promote_failures{Reason="membership:`)
}

// askLearner records what a learner serves (etcd/X4).
func (s *memberScript) askLearner(m *processes.Member, id uint64) {
	key := []byte("k")
	s.ask("learner: serializable range", m, callRange, &pb.RangeRequest{Key: key, Serializable: true})
	s.ask("learner: range", m, callRange, &pb.RangeRequest{Key: key})
	s.ask("learner: put", m, callPut, &pb.PutRequest{Key: key})
	s.ask("learner: empty txn", m, callTxn, &pb.TxnRequest{})
	s.ask("learner: grant", m, callGrant, &pb.LeaseGrantRequest{TTL: 60})
	s.ask("learner: status", m, callStatus, &pb.StatusRequest{})
	s.ask("learner: alarms", m, callAlarm, &pb.AlarmRequest{})
	s.ask("learner: hash", m, callHashKV, &pb.HashKVRequest{})
	s.ask("learner: login", m, callLogin, &pb.AuthenticateRequest{Name: "root"})
	s.ask("learner: list", m, callList, &pb.MemberListRequest{})
	s.ask("learner: promote itself", m, callPromote, &pb.MemberPromoteRequest{ID: id})
	for _, method := range []string{pb.Watch_Watch_FullMethodName, pb.Lease_LeaseKeepAlive_FullMethodName, pb.KV_RangeStream_FullMethodName} {
		ctx, cancel := context.WithTimeout(s.t.Context(), answerWithin)
		stream, err := s.conns[m].NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, method)
		s.check(err)
		s.note("learner: "+method, stream.RecvMsg(&pb.WatchResponse{}))
		cancel()
	}
}

func (s *memberScript) enableAuth() {
	c, ctx := s.Client(s.t, s.Members[0]), deadline.Context(s.t)
	for _, user := range []string{"root", "user"} {
		_, err := c.UserAdd(ctx, user, user)
		s.check(err)
	}
	_, err := c.UserGrantRole(ctx, "root", "root")
	s.check(err)
	_, err = c.AuthEnable(ctx)
	s.check(err)
}

// TestMemberCallsAreEtcds runs one script on both servers (etcd/M1 to etcd/M6).
func TestMemberCallsAreEtcds(t *testing.T) {
	t.Parallel()
	for name, gateway := range map[string]bool{"gRPC": false, "gateway": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var transcripts [2][]string
			var both sync.WaitGroup
			for i, binary := range []string{etcdtools.Server.Path(t), HawserBinary(t)} {
				both.Go(func() {
					t.Run([]string{"etcd", "hawser"}[i], func(t *testing.T) {
						s := newMemberScript(t, binary, gateway)
						defer func() { transcripts[i] = s.transcript() }()
						s.run()
					})
				})
			}
			both.Wait()
			etcd, hawser := transcripts[0], transcripts[1]
			for i := range min(len(etcd), len(hawser)) {
				if etcd[i] != hawser[i] {
					t.Errorf("\n etcd:   %s\n hawser: %s", etcd[i], hawser[i])
				} else {
					t.Logf("both: %.200s", etcd[i])
				}
			}
		})
	}
}

// etcd stores any text as a peer URL, and its other members then panic.
func TestUpdateRejectsInvalidPeerURLs(t *testing.T) {
	t.Parallel()
	s := newMemberScript(t, HawserBinary(t), false)
	m := s.Members[0]
	id := s.succeed("list", m, callList, &pb.MemberListRequest{}).(*pb.MemberListResponse).Header.MemberId
	for _, urls := range [][]string{nil, {"nonsense"}, {m.PeerURL(), ""}} {
		_, err := pb.NewClusterClient(s.conns[m]).MemberUpdate(deadline.Context(t), &pb.MemberUpdateRequest{ID: id, PeerURLs: urls})
		if !errors.Is(err, rpctypes.ErrGRPCMemberBadURLs) {
			t.Errorf("%q: %v", urls, err)
		}
	}
}

// A lone etcd that adds a voter has no quorum until that voter starts. Hawser keeps serving, and
// can take the addition back.
func TestUnstartedVoterDoesNotCostTheQuorum(t *testing.T) {
	t.Parallel()
	addVoter := func(binary string) (*memberScript, *processes.Member, uint64) {
		s := newMemberScript(t, binary, false)
		added := s.succeed("add", s.Members[0], callAdd, &pb.MemberAddRequest{PeerURLs: s.spareURL("absent")})
		return s, s.Members[0], added.(*pb.MemberAddResponse).Member.ID
	}
	put := &pb.PutRequest{Key: []byte("k")}

	s, m, _ := addVoter(etcdtools.Server.Path(t))
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	if _, err := pb.NewKVClient(s.conns[m]).Put(ctx, put); status.Code(err) == codes.OK {
		t.Error("etcd serves too; remove this difference from docs/reference/differences.md")
	}

	s, m, id := addVoter(HawserBinary(t))
	s.succeed("put", m, callPut, put)
	s.succeed("remove", m, callRemove, &pb.MemberRemoveRequest{ID: id})
}
