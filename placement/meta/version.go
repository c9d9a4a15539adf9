package meta

import (
	"fmt"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Version returns the cluster version.
func (s *State) Version() placementpb.Version { return s.version.Number() }

// VersionRecord returns the cluster version with the token secret, or nil before the first was committed. It is
// immutable, and must not be logged or exported.
func (s *State) VersionRecord() *placementpb.ClusterVersion { return s.version }

// checkVersion rejects a record that no release writes. A version that this one does not know is a newer format.
func checkVersion(v *placementpb.ClusterVersion) error {
	switch {
	case v.Number() > placementpb.MaxVersion:
		return &durable.NewerFormatError{What: "cluster version", Format: v.Version, Known: uint32(placementpb.MaxVersion)}
	case v.Number() == 1 || len(v.TokenSecret) != placementpb.TokenSecretBytes:
		return fmt.Errorf("cluster version %d with a secret of %d bytes", v.GetVersion(), len(v.GetTokenSecret()))
	}
	return nil
}

func (s *State) setVersion(e *entry, next *placementpb.ClusterVersion) error {
	if err := checkVersion(next); err != nil {
		return fmt.Errorf("%w: %w", ErrInvalidCommand, err)
	}
	if next.Number() < s.Version() {
		return e.invalid("cluster version %d after %d", next.Version, s.Version())
	}
	s.version = next
	e.set(rowKey(versionRow), next)
	return nil
}
