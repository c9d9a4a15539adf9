package engine

import (
	"fmt"
)

// These formats are dataFormat with one more meaning: the directory may hold what a cluster
// version allows, so releases that do not support that version must not open it.
const (
	raisedFormat = 3 // cluster version 2
	newestFormat = 9 // cluster version 8
)

// formatFor returns the format of a data directory at a cluster version, 0 for the newest.
func formatFor(clusterVersion uint32) int {
	if clusterVersion == 0 {
		return newestFormat
	}
	return dataFormat + int(clusterVersion) - 1
}

// versionOf is the inverse of formatFor.
func versionOf(format int) uint32 { return uint32(max(format, dataFormat) - dataFormat + 1) }

// ClusterVersion returns the cluster version to which the data directory is raised. Safe for
// concurrent use.
func (e *Engine) ClusterVersion() uint32 { return e.clusterVersion.Load() }

// RaiseClusterVersion durably marks the data directory so that releases without support for
// the cluster version refuse it. It cannot be undone. Calls must not overlap.
func (e *Engine) RaiseClusterVersion(version uint32) error {
	switch {
	case version <= e.ClusterVersion():
		return nil
	case formatFor(version) > newestFormat:
		return fmt.Errorf("%s: this release does not support cluster version %d", e.dir.path, version)
	}
	id := e.dir.id
	id.Format = formatFor(version)
	if err := writeIdentity(e.dir.fs, e.dir.path, id.sealed()); err != nil {
		return err
	}
	e.clusterVersion.Store(version)
	return nil
}
