package meta

import (
	"fmt"
	"slices"

	"github.com/hawser-kv/hawser/durable"
	"github.com/hawser-kv/hawser/internal/feature"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// gatedFormat is the format of the commands that came with cluster version 2. A release that
// does not know them reports a newer format, not damage.
const gatedFormat = 3

// thirdVersionFormat is the same for the commands of cluster version 3.
const thirdVersionFormat = 4

// fourthVersionFormat is the same for the commands of cluster version 4.
const fourthVersionFormat = 5

// fifthVersionFormat is the same for the commands of cluster version 5.
const fifthVersionFormat = 6

// seventhVersionFormat is the same for the commands of cluster version 7. Version 6 has none of its own.
const seventhVersionFormat = 8

// versionRow holds a ClusterVersion. A cluster at version 1 has no such row.
const versionRow byte = 'v'

// commandFormats has the format of the commands that came with a cluster version.
var commandFormats = map[placementpb.Version]uint32{
	placementpb.Version2: gatedFormat,
	placementpb.Version3: thirdVersionFormat,
	placementpb.Version4: fourthVersionFormat,
	placementpb.Version5: fifthVersionFormat,
	placementpb.Version7: seventhVersionFormat,
}

// newestFeature returns the newest feature that a command uses. It returns the zero value, which every
// cluster version allows, for a command of version 1. The cases descend by version.
func newestFeature(cmd *placementpb.MetaCommand) feature.Feature {
	tenant, follow := cmd.GetAuth().GetTenant(), cmd.GetFollow()
	switch {
	case cmd.GetTimes() != nil:
		return feature.RevisionTimes

	case isShared(cmd):
		return feature.SharedTransactions
	case cmd.GetHolds() != nil:
		return feature.Holds
	case len(follow.GetFormerFloors()) > 0, tenant.GetFloor() != nil, feature.TenantHistory.In(cmd.GetClusterVersion().Number()):
		return feature.TenantHistory
	case tenant.GetTenant().GetHistory() != nil:
		return feature.HistoryQuotas
	case cmd.GetTimeline() != nil:
		return feature.Timeline
	case cmd.GetAuth().GetPersonal():
		return feature.PersonalPermits
	case recordTenants(cmd.GetGrantLeases().GetLeases()), recordTenants(follow.GetLeases()):
		return feature.WideLeaseIDs

	case tenant != nil, cmd.GetRaiseFloors() != nil, len(follow.GetAuth().GetTenants()) > 0:
		return feature.Tenants

	case cmd.GetFastRanges() != nil:
		return feature.FastRanges
	case cmd.GetPolicy() != nil:
		return feature.Policies
	case cmd.GetBackup() != nil:
		return feature.ScheduledBackups
	case follow != nil:
		return feature.Following
	}
	switch cmd.Command.(type) {
	case *placementpb.MetaCommand_ClusterVersion:
		return feature.TokenSecret
	case *placementpb.MetaCommand_ChangeMembers:
		return feature.MemberChanges
	case *placementpb.MetaCommand_ChangeReplicas, *placementpb.MetaCommand_Merge, *placementpb.MetaCommand_PinBoundary:
		return feature.Planner
	}
	return feature.Feature{}
}

// isShared reports whether an entry has several reports, or the transactions of several owners.
func isShared(cmd *placementpb.MetaCommand) bool {
	parts := cmd.GetTransaction().GetParticipants()
	return len(cmd.GetReported().GetMore()) > 0 || len(parts) > 0 && len(parts[0].Steps) > 0 && parts[0].Steps[0].Owner != nil
}

func recordTenants(leases []*placementpb.MetaLease) bool {
	return slices.ContainsFunc(leases, func(l *placementpb.MetaLease) bool { return l.Tenant != 0 })
}

// checkGate rejects a command that the cluster version does not allow yet. The command that
// raises the version is the one exception.
func (s *State) checkGate(e *entry, cmd *placementpb.MetaCommand) error {
	if cmd.GetClusterVersion() == nil && !newestFeature(cmd).In(s.Version()) {
		return e.invalid("%T at cluster version %d", cmd.Command, s.Version())
	}
	return nil
}

// version is the part with the cluster version and the token secret.
type version struct{ record *placementpb.ClusterVersion }

// Version returns the cluster version.
func (s *State) Version() placementpb.Version { return s.version.record.Number() }

// VersionRecord returns the cluster version with the token secret, nil at version 1. It is
// immutable, and must not be logged or exported.
func (s *State) VersionRecord() *placementpb.ClusterVersion { return s.version.record }

func validVersion(v *placementpb.ClusterVersion) bool {
	return v.Number() >= placementpb.Version2 && v.Number() <= placementpb.MaxVersion &&
		len(v.TokenSecret) == placementpb.TokenSecretBytes
}

// apply takes a new cluster version. One that this release does not know is a newer format.
func (v *version) apply(e *entry, cmd *placementpb.MetaCommand) (mine bool, err error) {
	c, ok := cmd.Command.(*placementpb.MetaCommand_ClusterVersion)
	if !ok {
		return false, nil
	}
	next := c.ClusterVersion
	if next.Number() > placementpb.MaxVersion {
		return true, fmt.Errorf("%w: %w", ErrInvalidCommand,
			&durable.NewerFormatError{What: "cluster version", Format: next.Version, Known: uint32(placementpb.MaxVersion)})
	}
	if !validVersion(next) || next.Number() < v.record.Number() {
		return true, e.invalid("cluster version %d after %d, with a secret of %d bytes",
			next.GetVersion(), v.record.Number(), len(next.GetTokenSecret()))
	}
	v.record = next
	e.set(rowKey(versionRow), next)
	return true, nil
}

func (v *version) rows() []rowKind {
	return []rowKind{{versionRow, 0, func(r *row) error {
		m := &placementpb.ClusterVersion{}
		if err := r.decode(m); err != nil {
			return err
		}
		if m.Number() > placementpb.MaxVersion {
			return &durable.NewerFormatError{What: "cluster version", Format: m.Version, Known: uint32(placementpb.MaxVersion)}
		}
		if !validVersion(m) {
			return r.corrupt("cluster version %d with a secret of %d bytes", m.Version, len(m.TokenSecret))
		}
		v.record = m
		return nil
	}}}
}

func (v *version) check() error { return nil }
