package client

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// This file keeps a node's copy of the cluster's alarms, and asks the sequencer to raise and
// disarm them (etcd/MA1). It does not decide when an alarm is due.

// ErrAlarmRefused is returned when the sequencer rejects a change, as it does at the limit on alarms.
var ErrAlarmRefused = errors.New("alarm refused")

// Alarms is the raised alarms as one node knows them. It follows the cuts, so it has every change
// that was acknowledged to a client of that node. It is safe for concurrent use.
type Alarms struct {
	nodeID    uint64
	sequencer *Client

	raised atomic.Pointer[[]*pb.AlarmMember]
}

// NewAlarms returns a set without alarms.
func NewAlarms(nodeID uint64, sequencer *Client) *Alarms {
	return &Alarms{nodeID: nodeID, sequencer: sequencer}
}

// Cut takes the alarms of a cut, if it has them.
func (s *Alarms) Cut(c *placementpb.Cut) {
	if c.Alarms == nil {
		return
	}
	members := membersOf(c.Alarms)
	s.raised.Store(&members)
}

func hasNoSpace(members []*pb.AlarmMember) bool {
	return slices.ContainsFunc(members, func(m *pb.AlarmMember) bool { return m.Alarm == pb.AlarmType_NOSPACE })
}

func membersOf(l *placementpb.AlarmList) []*pb.AlarmMember {
	members := make([]*pb.AlarmMember, 0, len(l.GetAlarms()))
	for _, m := range l.GetAlarms() {
		members = append(members, &pb.AlarmMember{MemberID: m.MemberId, Alarm: pb.AlarmType(m.Kind)})
	}
	return members
}

// Raised returns the alarms by kind and member. The caller must not change them.
func (s *Alarms) Raised() []*pb.AlarmMember {
	if p := s.raised.Load(); p != nil {
		return *p
	}
	return nil
}

// NoSpace reports whether NOSPACE is raised for any member.
func (s *Alarms) NoSpace() bool { return hasNoSpace(s.Raised()) }

// confirmTimeout bounds how long a write under NOSPACE waits for its rejection.
const confirmTimeout = time.Second

// ConfirmNoSpace is NoSpace for rejecting a write. This node may not have heard of a disarm that
// another has acknowledged, so it asks the sequencer. Without an answer, its own copy decides.
func (s *Alarms) ConfirmNoSpace(t *background.Task) bool {
	if !s.NoSpace() {
		return false
	}
	raised, _, err := s.Request(t, confirmTimeout, pb.AlarmRequest_GET, nil)
	if err != nil {
		return s.NoSpace()
	}
	return hasNoSpace(raised)
}

// Request raises or disarms an alarm, or only lists them. It returns the alarms that are raised
// afterwards, and whether it changed them. Errors are ErrAlarmRefused and those of
// WhileNotServing.
func (s *Alarms) Request(t *background.Task, timeout time.Duration, action pb.AlarmRequest_AlarmAction, alarm *pb.AlarmMember) (raised []*pb.AlarmMember, changed bool, err error) {
	what := placementpb.AlarmAction(action) // Actions and kinds have etcd's numbers.
	res, err := WhileNotServing(t, timeout, func(done func(*placementpb.AlarmResult, error)) func() {
		return s.sequencer.Alarm(what, &placementpb.Alarm{Kind: int32(alarm.GetAlarm()), MemberId: alarm.GetMemberID()}, done)
	})
	switch {
	case err != nil:
		return nil, false, err
	case res.Refused:
		return nil, false, fmt.Errorf("%w: %s", ErrAlarmRefused, res.Reason)
	}
	return membersOf(res.Alarms), res.Changed, nil
}

// RaiseNoSpace raises NOSPACE for this node, and reports whether it was not raised before.
func (s *Alarms) RaiseNoSpace(t *background.Task, timeout time.Duration) (changed bool, err error) {
	_, changed, err = s.Request(t, timeout, pb.AlarmRequest_ACTIVATE, &pb.AlarmMember{MemberID: s.nodeID, Alarm: pb.AlarmType_NOSPACE})
	return changed, err
}
