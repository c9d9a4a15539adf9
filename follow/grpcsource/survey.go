package grpcsource

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/hawser-kv/hawser/follow/preflight"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proxy/standby"
)

const (
	// grpcOverhead is what etcd and Hawser add to --max-request-bytes for the limit of a gRPC message.
	grpcOverhead = 512 << 10
	// maxProbeBytes is the highest limit of requests that a survey tries.
	maxProbeBytes = 16 << 20
)

// Survey asks all endpoints for the facts of a check against a cluster. It only reads, and takes at most
// two timeouts more than watch, the time for which it looks for other clients. It fails if no endpoint can be used.
func Survey(t *background.Task, settings *adminpb.FollowSource, cluster preflight.Cluster, watch time.Duration) (*preflight.Source, error) {
	s, err := open(settings)
	if err != nil {
		return nil, err
	}
	defer s.Close()
	facts := &preflight.Source{Endpoints: make([]preflight.Endpoint, len(s.members)), Watched: watch}
	ids := make([]standby.SourceIdentity, len(s.members))
	var asking sync.WaitGroup
	for i, m := range s.members {
		asking.Go(func() { ids[i], facts.Endpoints[i] = m.describe(t) })
	}
	asking.Wait()

	var failures []error
	for i, m := range s.members {
		e := &facts.Endpoints[i]
		if e.Err == nil && s.expected != 0 && ids[i].ClusterID != s.expected {
			*e = preflight.Endpoint{Address: e.Address, Err: m.explain(wrongCluster(ids[i].ClusterID, s.expected))}
		}
		if e.Err != nil {
			failures = append(failures, e.Err)
			continue
		}
		if s.member == nil || facts.Proxy && !e.Proxy {
			s.member, s.expected, facts.SourceIdentity = m, ids[i].ClusterID, ids[i]
		}
		if !e.Proxy && !m.isTenant() { // The metrics of a tenant's cluster count its neighbours too.
			asking.Go(func() { e.Metrics, e.MetricsErr = m.sampleMetrics(t.Context(), watch) })
		}
	}
	if s.member == nil {
		return nil, fmt.Errorf("cannot reach the source: %w", failures[0])
	}
	(&survey{s.member, cluster, facts}).run(t)
	asking.Wait()
	return facts, nil
}

func (m *member) describe(t *background.Task) (id standby.SourceIdentity, e preflight.Endpoint) {
	e.Address = m.name
	e.MemberID, e.Err = call(t, m, identifyTimeout, func(ctx context.Context) (_ uint64, err error) {
		if id, err = m.identify(ctx); err != nil {
			return 0, err
		}
		header, err := m.current(ctx)
		return header.GetMemberId(), err
	})
	e.Proxy, e.Version = id.Proxy && e.Err == nil, id.Version
	return id, e
}

// survey asks one member the questions that concern the whole source.
type survey struct {
	*member
	cluster preflight.Cluster
	facts   *preflight.Source
}

func (s *survey) run(t *background.Task) {
	ctx, cancel := context.WithTimeout(asFollower(t.Context()), callTimeout+time.Second)
	defer cancel()
	for _, question := range []struct {
		about string
		ask   func(context.Context) error
	}{
		{"members and size", s.askState}, {"authentication", s.askAuth}, {"backups, quotas and limits", s.askPolicies},
		{"--max-txn-ops", s.askTxnOps}, {"--max-request-bytes", s.askRequestBytes},
	} {
		if err := question.ask(ctx); err != nil {
			s.facts.Unchecked = append(s.facts.Unchecked, fmt.Errorf("cannot check the source's %s: %w", question.about, s.explain(err)))
		}
	}
}

func (s *survey) askState(ctx context.Context) error {
	list, err := pb.NewClusterClient(s.conn).MemberList(metadata.AppendToOutgoingContext(ctx, adminpb.MembersHeader, "1"), &pb.MemberListRequest{})
	if err != nil {
		return err
	}
	s.facts.Members = len(slices.DeleteFunc(list.Members, (*pb.Member).GetIsLearner))
	st, err := pb.NewMaintenanceClient(s.conn).Status(ctx, &pb.StatusRequest{})
	if err != nil {
		return err
	}
	s.facts.Revision = st.Header.GetRevision()
	s.facts.UsedBytes, s.facts.NoQuota = st.DbSizeInUse, s.facts.Hawser && st.DbSizeQuota <= 0
	_, err = pb.NewKVClient(s.conn).Range(ctx, &pb.RangeRequest{Key: []byte{0}, CountOnly: true, Revision: 1})
	if s.facts.Compacted = hasText(err, rpctypes.ErrCompacted); s.facts.Compacted {
		return nil
	}
	return err
}

// askAuth tries what the clients would meet, because etcd has changed its rules in patch releases.
func (s *survey) askAuth(ctx context.Context) (err error) {
	s.facts.AuthEnabled, err = s.authEnabled(ctx)
	s.facts.AuthUnknown = err != nil
	if err != nil || !s.facts.AuthEnabled || s.isTenant() {
		return err
	}
	if !s.facts.Hawser {
		_, err := pb.NewClusterClient(s.conn).MemberList(asClient(ctx, ""), &pb.MemberListRequest{})
		if s.facts.Lenient = err == nil; err != nil && !needsLogin(err) {
			return err
		}
	}
	if s.facts.RejectsToken = s.cluster.SampleToken == ""; s.facts.RejectsToken {
		return nil
	}
	// The token's user does not exist, so a source that can verify it denies the read for another reason.
	_, err = s.current(asClient(ctx, s.cluster.SampleToken))
	s.facts.RejectsToken = hasText(err, rpctypes.ErrInvalidAuthToken)
	if code := status.Code(err); code == codes.Unavailable || code == codes.DeadlineExceeded {
		return err
	}
	return nil
}

func (s *survey) askPolicies(ctx context.Context) error {
	if !s.facts.Hawser || s.isTenant() {
		return nil
	}
	settings, settingsErr := adminpb.NewAdminClient(s.conn).GetSettings(ctx, &adminpb.GetSettingsRequest{})
	quotas, quotasErr := adminpb.NewQuotasClient(s.conn).ListQuotas(ctx, &adminpb.ListQuotasRequest{})
	limits, limitsErr := adminpb.NewQuotasClient(s.conn).ListLimits(ctx, &adminpb.ListLimitsRequest{})
	s.facts.ScheduledBackups, s.facts.Quotas, s.facts.Limits = settings.GetSettings().GetBackupUrl() != "", quotas.GetQuotas(), limits.GetLimits()
	rules, rulesErr := adminpb.NewAdminClient(s.conn).ListRules(ctx, &adminpb.ListRulesRequest{})
	if s.facts.Rules = rules.GetRules(); status.Code(rulesErr) == codes.Unimplemented { // Release 0.9.0 has none.
		rulesErr = nil
	}
	return cmp.Or(settingsErr, quotasErr, limitsErr, rulesErr)
}

// askTxnOps sends a transaction that only compares, and is one too long for the follower.
func (s *survey) askTxnOps(ctx context.Context) error {
	compare := &pb.Compare{Key: []byte{0}, TargetUnion: &pb.Compare_Version{}}
	_, err := pb.NewKVClient(s.conn).Txn(ctx, &pb.TxnRequest{Compare: slices.Repeat([]*pb.Compare{compare}, s.cluster.MaxTxnOps+1)})
	if s.facts.MoreTxnOps = err == nil; hasText(err, rpctypes.ErrTooManyOps) {
		return nil
	}
	return err
}

// askRequestBytes sends reads that are padded beyond the follower's limit. No call or metric shows the
// source's, but gRPC names it when it rejects a message.
func (s *survey) askRequestBytes(ctx context.Context) error {
	ours := s.cluster.MaxRequestBytes
	if ours >= maxProbeBytes {
		return errors.New("this server's limit is too high to try a larger request")
	}
	for _, tried := range []int{ours + 1, maxProbeBytes} {
		const unusedField = 1000
		read := &pb.RangeRequest{Key: []byte{0}, CountOnly: true, Serializable: true}
		read.ProtoReflect().SetUnknown(protowire.AppendBytes(protowire.AppendTag(nil, unusedField, protowire.BytesType), make([]byte, tried+grpcOverhead)))
		_, err := pb.NewKVClient(s.conn).Range(ctx, read)
		var sent, limit int
		if n, _ := fmt.Sscanf(status.Convert(err).Message(), "grpc: received message larger than max (%d vs. %d)", &sent, &limit); n == 2 {
			if limit-grpcOverhead > ours {
				s.facts.MaxRequestBytes = limit - grpcOverhead
			}
			return nil
		}
		if err != nil {
			return err
		}
		s.facts.MaxRequestBytes = tried
	}
	return nil
}
