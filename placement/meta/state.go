// Package meta is the replicated state of the meta group and its commands (revisions.md section 3): the
// directory, the bound, which ranges are active, the decided entries that a participant has not reported, leases,
// compactions, authentication, alarms, the members and the follow state.
//
// The state is a plain value in memory; Apply is a function of (state, index,
// term, command) and Stage writes only the rows that changed. The package must never
// know who leads, and has no Raft, clock or network.
package meta

import (
	"fmt"
	"maps"
	"math"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/clock"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// State is the applied state of the meta group. It is not safe for concurrent
// use. Descriptors and decided entries are immutable once they are in it and
// may be shared.
//
// A new part of it needs a field, a case in apply for its command, and a case in loader.take for its rows.
type State struct {
	Header
	// Holds are the holds on history, or nil. They are immutable.
	Holds *placementpb.Holds
	// Proxies are the standalone ones.
	Proxies placementpb.ProxyList
	// FormerFloors are the floors of removed tenants (R15).
	FormerFloors tenancy.FormerFloors
	// Recoveries are those of single ranges (R21), or nil. They are immutable.
	Recoveries *placementpb.Recoveries
	// Timeline has the ages of revisions that releases up to 0.8.0 stored, or is nil. It is immutable.
	Timeline *placementpb.Timeline
	// Times has the dates of revisions. Apply changes it in place.
	Times clock.Marks
	// Moves are the follow states of tenants (R19).
	Moves tenancy.MoveStates

	// The spans of ranges tile the keyspace once the cluster is bootstrapped, and all ids are below the next one.
	// former are the ranges that were merged away, while lease pairs name them.
	ranges, former map[uint64]*Range
	// A lease has at most one pair of each range, current or former. pairs counts those that name a range.
	leases map[int64]*Lease
	pairs  map[uint64]int

	auth    *auth.State
	floors  placementpb.Floors
	policy  *placementpb.Policy
	alarms  Alarms
	members *placementpb.NodeList
	// These are nil until their first command.
	version *placementpb.ClusterVersion
	fast    *placementpb.FastRanges
	backup  *placementpb.BackupState
	follow  *placementpb.FollowState
}

// New returns the state before Bootstrap.
func New() *State {
	return &State{
		Header: Header{Compacted: NeverCompacted, NextRangeID: 1},
		ranges: map[uint64]*Range{}, former: map[uint64]*Range{}, leases: map[int64]*Lease{}, pairs: map[uint64]int{},
		Moves: tenancy.MoveStates{}, auth: auth.New(), floors: placementpb.Floors{}, policy: &placementpb.Policy{}, members: &placementpb.NodeList{},
	}
}

// Draft returns a copy that has no ranges, leases or bound. The commands that need none of those apply to
// it as they will to s, so the sequencer learns from it what its proposals lead to (R0).
func (s *State) Draft() *State {
	d := *s
	d.ranges, d.former, d.leases, d.pairs, d.Bound = nil, nil, nil, nil, math.MaxInt64
	d.floors, d.Moves, d.Times = maps.Clone(s.floors), maps.Clone(s.Moves), slices.Clone(s.Times)
	return &d
}

// Backup returns the progress of scheduled backups, or nil. The result is immutable.
func (s *State) Backup() *placementpb.BackupState { return s.backup }

// Changes says which rows a command changed.
type Changes struct {
	// Ignored: the command's epoch is not the term of its entry; nothing
	// changed (R0).
	Ignored bool

	rows []rowChange
}

// rowChange is a row and what it says now: nil if it is deleted.
type rowChange struct {
	key     []byte
	message proto.Message
}

// entry is the one of the meta log that is being applied.
type entry struct {
	index, term uint64
	changes     Changes
}

// set changes a row. The message must not change any more.
func (e *entry) set(key []byte, m proto.Message) {
	e.changes.rows = append(e.changes.rows, rowChange{key: key, message: m})
}

// drop deletes a row.
func (e *entry) drop(key []byte) { e.set(key, nil) }

// invalid returns the error for a command that does not fit the state.
func (e *entry) invalid(format string, args ...any) error {
	return fmt.Errorf("meta entry %d of term %d: %w: %s", e.index, e.term, ErrInvalidCommand, fmt.Sprintf(format, args...))
}

// Apply applies the command of the entry at (index, term) of the meta log. A
// command of another term than its entry's is ignored (R0). A command that
// does not fit the state wraps ErrInvalidCommand and changes nothing: the
// sequencer judges on the state with all it proposed applied, so this is a
// fault, not a refusal.
func (s *State) Apply(index, term uint64, cmd *placementpb.MetaCommand) (Changes, error) {
	if cmd.Epoch != term {
		return Changes{Ignored: true}, nil
	}
	e := &entry{index: index, term: term}
	if _, ok := cmd.Command.(*placementpb.MetaCommand_Bootstrap); !ok && s.ClusterID == 0 {
		return Changes{}, e.invalid("%T before bootstrap", cmd.Command)
	}
	if err := s.apply(e, cmd.Command); err != nil {
		return Changes{}, err
	}
	return e.changes, nil
}

// apply changes the state, and adds the rows that change to the entry. After an error nothing has changed.
func (s *State) apply(e *entry, cmd placementpb.Command) error {
	switch c := cmd.(type) {
	case *placementpb.MetaCommand_Bootstrap:
		return s.bootstrap(e, c.Bootstrap)
	case *placementpb.MetaCommand_RaiseBound:
		return s.raiseBound(e, c.RaiseBound)
	case *placementpb.MetaCommand_HandOver:
		return s.handOver(e, c.HandOver)
	case *placementpb.MetaCommand_Compact:
		return s.compact(e, c.Compact)
	case *placementpb.MetaCommand_RaiseFloors:
		return s.raiseFloors(e, c.RaiseFloors)
	case *placementpb.MetaCommand_Activate:
		return s.activate(e, c.Activate)
	case *placementpb.MetaCommand_Deactivate:
		return s.deactivate(e, c.Deactivate)
	case *placementpb.MetaCommand_Transaction:
		return s.transaction(e, c.Transaction)
	case *placementpb.MetaCommand_Reported:
		return s.reported(e, c.Reported)
	case *placementpb.MetaCommand_Split:
		return s.split(e, c.Split)
	case *placementpb.MetaCommand_PinBoundary:
		return s.pinBoundary(e, c.PinBoundary)
	case *placementpb.MetaCommand_Merge:
		return s.merge(e, c.Merge)
	case *placementpb.MetaCommand_Recovery:
		return s.recover(e, c.Recovery)
	case *placementpb.MetaCommand_ChangeReplicas:
		return s.changeReplicas(e, c.ChangeReplicas)
	case *placementpb.MetaCommand_GrantLeases:
		return s.grantLeases(e, c.GrantLeases)
	case *placementpb.MetaCommand_RecordLeases:
		return s.recordLeases(e, c.RecordLeases)
	case *placementpb.MetaCommand_CheckpointLeases:
		return s.checkpointLeases(e, c.CheckpointLeases)
	case *placementpb.MetaCommand_Auth:
		return s.changeAuth(e, c.Auth)
	case *placementpb.MetaCommand_Policy:
		return s.changePolicy(e, c.Policy)
	case *placementpb.MetaCommand_Proxies:
		return s.changeProxies(e, c.Proxies)
	case *placementpb.MetaCommand_Alarm:
		return s.changeAlarm(e, c.Alarm)
	case *placementpb.MetaCommand_RegisterNode:
		return s.registerNode(e, c.RegisterNode)
	case *placementpb.MetaCommand_ChangeMembers:
		return s.changeMembers(e, c.ChangeMembers)
	case *placementpb.MetaCommand_ClusterVersion:
		return s.setVersion(e, c.ClusterVersion)
	case *placementpb.MetaCommand_FastRanges:
		return s.setFastRanges(e, c.FastRanges)
	case *placementpb.MetaCommand_Follow:
		return s.applyFollow(e, c.Follow)
	case *placementpb.MetaCommand_Times:
		return s.addTimes(e, c.Times)
	case *placementpb.MetaCommand_Backup:
		if c.Backup.GetUrl() == "" {
			return e.invalid("a backup without a location")
		}
		s.backup = c.Backup
		e.set(rowKey(backupRow), c.Backup)
	case *placementpb.MetaCommand_Holds:
		s.Holds = c.Holds
		e.set(rowKey(holdsRow), c.Holds)
	case *placementpb.MetaCommand_Timeline:
		s.Timeline = c.Timeline
		e.set(rowKey(timelineRow), c.Timeline)
	default:
		return e.invalid("unknown command %T", cmd)
	}
	return nil
}
