package node

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/backup/schedule"
	"github.com/hawser-kv/hawser/internal/census"
	"github.com/hawser-kv/hawser/internal/clock"
	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/internal/pebblerow"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/placement/client"
	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/placement/retention"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// identity is who a server is, before it has heard from the sequencer.
type identity struct {
	clusterID, nodeID uint64
	members           *membership.View
	clock             *clock.Clock
	// record is what a member has stored of its cluster. That of a standalone proxy is empty.
	record *membership.Record
}

func newIdentity(cfg *FrontendConfig, clusterID, nodeID uint64, incarnation []byte, initial *placementpb.NodeList) identity {
	members := membership.NewView(nodeID, incarnation, initial)
	clock := clock.New(clock.Config{NodeID: nodeID, Now: cfg.Now, Logger: cfg.Logger, Members: members.Known})
	return identity{clusterID: clusterID, nodeID: nodeID, members: members, clock: clock, record: new(membership.Record)}
}

// session is a server's conversation with the sequencer, and its copies of the cluster's state.
type session struct {
	ClusterID, NodeID uint64
	Client            *client.Client

	Auth    *auth.Copy
	Version *membership.Version
	Meta    metaStatus
	Members *members
	Proxies membership.Proxies
	// Floors are the compacted revisions of the tenants.
	Floors retention.Floors
	// Holds keep history for backups and standbys.
	Holds          *tenancy.HoldCopy
	BackupProgress schedule.ScheduleProgress
	alarmSet       *client.Alarms

	cfg     *FrontendConfig
	log     *zap.Logger
	network Network
	clock   *clock.Clock
}

// openSession fills in the ids, link and clock of cc. transfer is that of metaStatus.
func openSession(cfg *FrontendConfig, self identity, network Network, transfer func(uint64, func(error)), cc client.Config) *session {
	s := &session{ClusterID: self.clusterID, NodeID: self.nodeID, Auth: auth.NewCopy(), cfg: cfg, log: cfg.Logger, network: network, clock: self.clock}
	tracker := new(client.Contact)
	status := membership.NewMetaStatus(membership.MetaStatusConfig{
		Members: self.members, Record: self.record, Followed: network.Followed, ContactLost: func() bool { return tracker.WhenLost().Err() != nil },
	})
	cc.ClusterID, cc.NodeID, cc.Link, cc.Clock = s.ClusterID, s.NodeID, network.Sequencer(), s.clock
	cc.MetaTerm = status.Term
	s.Client = client.New(cc)
	s.Version = membership.NewVersion(s.log)
	s.Meta = metaStatus{status, s.NodeID, transfer, tracker}
	s.Members = &members{self.members, s.Client, cfg.MemberPolicy, network}
	s.Holds, s.alarmSet = newHolds(s), client.NewAlarms(s.NodeID, s.Client)
	return s
}

// openMemberSession takes new session numbers, and passes what the sequencer says to a member's parts.
func (c *Core) openMemberSession() (*session, error) {
	first, err := c.nextSession()
	if err != nil {
		return nil, c.explain("session row", err)
	}
	self := c.self
	return openSession(&c.cfg.FrontendConfig, self, c.peers, c.Placement.Transfer, client.Config{
		FirstSession: first, Incarnation: c.incarnation,
		Refused: func(reason placementpb.RefusalReason) {
			switch reason {
			case placementpb.RefusalReason_REFUSAL_REASON_REMOVED_NODE:
				self.members.Removed()
			case placementpb.RefusalReason_REFUSAL_REASON_SESSION_REUSED:
				endOlderCopy(c, first)
			case placementpb.RefusalReason_REFUSAL_REASON_CLUSTER_VERSION:
				self.members.Exclude(fmt.Errorf("the cluster version is above %d, the highest that this release supports: "+
					"upgrade this node, and keep its data directory", placementpb.MaxVersion))
			default:
				self.members.Refused()
			}
		},
		MetaReplica:  c.founding.MetaReplica(self.nodeID),
		Range:        func(id uint64, m *placementpb.FromSequencer) { c.Ranges.FromSequencer(id, m) },
		NewSession:   func(_, _ uint64) { c.Ranges.SessionBegan() },
		Cut:          c.takeCut,
		SplitOrdered: func(o *placementpb.SplitOrder) { c.Statistics.SplitOrdered(o) },
		Heartbeat: func(epoch uint64, h *placementpb.Heartbeat) {
			self.record.Heartbeat(epoch, h)
			c.Keyspace.Ranges.RollCall(c.Meta.Leader(), h.Absent)
		},
		LeasesExpired: func(leases []int64) { c.expirer.Expired(leases) },
	}), nil
}

// leads reports whether the sequencer is on this node.
func (s *session) leads() bool { return s.Meta.Leader() == s.NodeID }

// sessionKey holds the last session number that the node may have used.
var sessionKey = durable.NodeKey("session")

// nextSession takes the node's next block of session numbers: a session is
// never used twice, over restarts too (R3).
func (c *Core) nextSession() (uint64, error) {
	var last uint64
	switch v, found, err := pebblerow.Get(c.DB, sessionKey); {
	case err != nil:
		return 0, err
	case found && len(v) != 8:
		return 0, fmt.Errorf("%w: %d bytes", pebble.ErrCorruption, len(v))
	case found:
		last = binary.BigEndian.Uint64(v)
	}
	next := last + census.SessionsPerStart
	if err := c.DB.Set(sessionKey, binary.BigEndian.AppendUint64(nil, next), pebble.Sync); err != nil {
		return 0, err
	}
	return last + 1, nil
}

// endOlderCopy ends a node whose session numbers, from first on, the sequencer has seen before. It
// gives the block back, or a few restarts would take the node past them.
func endOlderCopy(c *Core, first uint64) {
	err := c.engine.Fault.Write(func() error { return c.DB.Set(sessionKey, binary.BigEndian.AppendUint64(nil, first-1), pebble.Sync) })
	c.Members.Exclude(errors.Join(olderCopyError(c.engine.Dir(), errSessionReused), err))
}
