package proxy

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/proxy/router"
)

// fakeAlarms are alarms without a sequencer.
type fakeAlarms struct {
	mu     sync.Mutex
	raised []*pb.AlarmMember
	full   bool // the quota is used up
	err    error
}

func (f *fakeAlarms) Raised() []*pb.AlarmMember {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.raised)
}

func (f *fakeAlarms) NoSpace() bool {
	return slices.ContainsFunc(f.Raised(), func(a *pb.AlarmMember) bool { return a.Alarm == pb.AlarmType_NOSPACE })
}

func (f *fakeAlarms) StillNoSpace(context.Context) bool { return f.NoSpace() }

func (f *fakeAlarms) set(full bool, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.full, f.err = full, err
}

func (f *fakeAlarms) Written(int64) {}

func (f *fakeAlarms) OverQuota(ctx context.Context, _ int64) bool {
	f.mu.Lock()
	full := f.full
	f.mu.Unlock()
	if full {
		_, _, _ = f.Change(ctx, pb.AlarmRequest_ACTIVATE, &pb.AlarmMember{MemberID: memberID, Alarm: pb.AlarmType_NOSPACE})
	}
	return full
}

func (f *fakeAlarms) Change(_ context.Context, action pb.AlarmRequest_AlarmAction, alarm *pb.AlarmMember) ([]*pb.AlarmMember, bool, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.err != nil {
		return nil, false, f.err
	}
	at := slices.IndexFunc(f.raised, func(a *pb.AlarmMember) bool { return a.Alarm == alarm.Alarm && a.MemberID == alarm.MemberID })
	changed := action == pb.AlarmRequest_ACTIVATE && at < 0 || action == pb.AlarmRequest_DEACTIVATE && at >= 0
	switch {
	case !changed:
	case at < 0:
		f.raised = append(f.raised, alarm)
	default:
		f.raised = slices.Delete(f.raised, at, at+1)
	}
	return slices.Clone(f.raised), changed, nil
}

// laggingAlarms has a copy that may differ from the sequencer's.
type laggingAlarms struct {
	fakeAlarms
	atSequencer bool
	queries     int
}

func (l *laggingAlarms) StillNoSpace(context.Context) bool {
	l.queries++
	return l.atSequencer
}

func TestNoSpaceIsConfirmedBeforeARejection(t *testing.T) {
	alarms := new(laggingAlarms)
	c := &Config{Alarms: alarms, Storage: fakeStorage{backend: new(backend)}}
	if c.lacksSpace(t.Context(), 0) || alarms.queries != 0 {
		t.Errorf("without an alarm, a write is rejected or takes %d queries", alarms.queries)
	}
	alarms.raised = []*pb.AlarmMember{{Alarm: pb.AlarmType_NOSPACE}}
	for _, alarms.atSequencer = range []bool{true, false} {
		if got := c.lacksSpace(t.Context(), 0); got != alarms.atSequencer {
			t.Errorf("rejected: %t, raised at the sequencer: %t", got, alarms.atSequencer)
		}
	}
}

// TestAlarmsAnswerAsInEtcd: etcd/MA1. What was raised or disarmed is in the answer.
func TestAlarmsAnswerAsInEtcd(t *testing.T) {
	b := newBackend(t, router.Config{})
	_, addr := startServer(t, b)
	m := pb.NewMaintenanceClient(dial(t, addr))
	const get, raise, disarm = pb.AlarmRequest_GET, pb.AlarmRequest_ACTIVATE, pb.AlarmRequest_DEACTIVATE
	const none, noSpace, corrupt = pb.AlarmType_NONE, pb.AlarmType_NOSPACE, pb.AlarmType_CORRUPT
	for i, c := range []struct {
		action pb.AlarmRequest_AlarmAction
		member uint64
		kind   pb.AlarmType
		want   string
	}{
		{get, 0, none, ""},
		{disarm, 1, noSpace, ""},
		{raise, 1, none, ""},
		{raise, 1, noSpace, "1:NOSPACE"},
		{raise, 1, noSpace, "1:NOSPACE"},
		{raise, 0, corrupt, "0:CORRUPT"},
		{raise, 2, 7, "2:7"},
		{get, 0, none, "1:NOSPACE 0:CORRUPT 2:7"},
		{get, 9, corrupt, "0:CORRUPT"},
		{disarm, 2, noSpace, ""},
		{disarm, 1, none, ""},
		{disarm, 1, noSpace, "1:NOSPACE"},
		{disarm, 1, noSpace, ""},
		{get, 0, noSpace, ""},
	} {
		resp, err := m.Alarm(t.Context(), &pb.AlarmRequest{Action: c.action, MemberID: c.member, Alarm: c.kind})
		if err != nil || resp.Header.GetMemberId() != memberID {
			t.Fatalf("%d: %v, %v", i, resp, err)
		}
		var got []string
		for _, a := range resp.Alarms {
			got = append(got, fmt.Sprintf("%d:%v", a.MemberID, a.Alarm))
		}
		if s := strings.Join(got, " "); s != c.want {
			t.Errorf("%d: got %q, want %q", i, s, c.want)
		}
	}
	b.alarms.set(false, router.ErrTimeout)
	if _, err := m.Alarm(t.Context(), &pb.AlarmRequest{}); err == nil || rpctypes.Error(err) != rpctypes.ErrTimeout {
		t.Errorf("without a sequencer: %v", err)
	}
}

// TestQuotaRaisesAnAlarmThatStays: etcd/X12, etcd/MA1. The put that is refused raises
// it; it goes when it is disarmed, and comes again with the next put if nothing was
// done.
func TestQuotaRaisesAnAlarmThatStays(t *testing.T) {
	b := newBackend(t, router.Config{})
	_, addr := startServer(t, b)
	c := newClient(t, addr)
	ctx := t.Context()
	refused := func(want bool) {
		t.Helper()
		if _, err := c.Put(ctx, "a", "1"); errors.Is(err, rpctypes.ErrNoSpace) != want || !want && err != nil {
			t.Errorf("put: %v, want it refused: %v", err, want)
		}
		if got := b.alarms.NoSpace(); got != want {
			t.Errorf("NOSPACE is raised: %v", got)
		}
	}
	refused(false)
	b.alarms.set(true, nil)
	if _, err := c.Delete(ctx, "a"); err != nil || b.alarms.NoSpace() {
		t.Errorf("a delete: %v, NOSPACE is raised: %v", err, b.alarms.NoSpace())
	}
	if _, err := c.Grant(ctx, 60); !errors.Is(err, rpctypes.ErrNoSpace) || !b.alarms.NoSpace() {
		t.Errorf("lease: %v, NOSPACE is raised: %v", err, b.alarms.NoSpace())
	}
	refused(true)
	b.alarms.set(false, nil)
	refused(true)
	disarm := &pb.AlarmMember{MemberID: memberID, Alarm: pb.AlarmType_NOSPACE}
	if resp, err := c.AlarmDisarm(ctx, (*clientv3.AlarmMember)(disarm)); err != nil || len(resp.Alarms) != 1 {
		t.Errorf("disarm: %v, %v", resp, err)
	}
	refused(false)
	// An alarm of any member refuses.
	if _, _, err := b.alarms.Change(ctx, pb.AlarmRequest_ACTIVATE, &pb.AlarmMember{MemberID: 5, Alarm: pb.AlarmType_NOSPACE}); err != nil {
		t.Fatal(err)
	}
	refused(true)
}
