package integrity

import (
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
)

// Alarms changes the cluster's alarms. It retries until the timeout while no sequencer serves.
type Alarms interface {
	Request(t *background.Task, timeout time.Duration, action pb.AlarmRequest_AlarmAction, alarm *pb.AlarmMember) (raised []*pb.AlarmMember, changed bool, err error)
}

// alarmInterval is how often the findings are compared with the alarm.
const alarmInterval = time.Second

// keepAlarm keeps the node's CORRUPT alarm. The alarm shows a finding on all nodes, and after a restart
// too. It is disarmed once the node has erased all its corrupt replicas.
func (m *Monitor) keepAlarm(g *background.Group) {
	var (
		state   alarmState
		failing background.Episode
	)
	g.Every(alarmInterval, func(t *background.Task) {
		rescues := m.rescue.count.Load()
		now := m.count()
		if !state.due(now) {
			return
		}
		action := pb.AlarmRequest_ACTIVATE
		if now.corrupt == 0 {
			action = pb.AlarmRequest_DEACTIVATE
		}
		_, _, err := m.cfg.Alarms.Request(t, background.Forever, action, &pb.AlarmMember{MemberID: m.engine.Identity.NodeID, Alarm: pb.AlarmType_CORRUPT})
		if failing.Begins(err) && !t.Stopped() && m.engine.Fault.Err() == nil {
			m.log.Warn("failed to change the CORRUPT alarm; retrying", zap.Stringer("action", action), zap.Error(err))
		}
		if err == nil {
			if state.reported(now); now.corrupt == 0 {
				m.rescue.disarmed(rescues)
			}
		}
	})
}

// findings counts what is corrupt now, and what has been repaired since the start.
type findings struct{ corrupt, repaired int64 }

func (m *Monitor) count() findings {
	// Repairs are read first, so that a replica that is being erased does not count twice.
	f := findings{repaired: m.erased.Load() + m.rescue.count.Load()}
	ranges, outside := m.Damaged()
	if f.corrupt = int64(len(ranges)); outside {
		f.corrupt++
	}
	return f
}

// alarmState changes the alarm once per finding and once per repair, so that an operator's own
// change stands until something new happens.
type alarmState struct {
	// raisedFor counts the findings that the alarm was raised for, and disarmedFor the repairs that
	// it was disarmed for.
	raisedFor, disarmedFor int64
}

func (s *alarmState) due(f findings) bool {
	if f.corrupt == 0 {
		return f.repaired > s.disarmedFor
	}
	return f.corrupt+f.repaired > s.raisedFor
}

func (s *alarmState) reported(f findings) {
	if s.raisedFor = f.corrupt + f.repaired; f.corrupt == 0 {
		s.disarmedFor = f.repaired
	}
}
