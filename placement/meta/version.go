package meta

import (
	"fmt"

	"github.com/hawser-kv/hawser/durable"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// versionRow holds a ClusterVersion. A cluster at version 1 has no such row.
const versionRow byte = 'v'

// version is the part with the cluster version and the token secret.
type version struct{ record *placementpb.ClusterVersion }

// Version returns the cluster version.
func (s *State) Version() placementpb.Version { return s.version.record.Number() }

// VersionRecord returns the cluster version with the token secret, nil at version 1. It is
// immutable, and must not be logged or exported.
func (s *State) VersionRecord() *placementpb.ClusterVersion { return s.version.record }

func validVersion(v *placementpb.ClusterVersion) bool {
	return v.Number() > 1 && v.Number() <= placementpb.MaxVersion &&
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
