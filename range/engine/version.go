package engine

import "fmt"

// raisedFormat is dataFormat with one more meaning: the directory may hold what cluster
// version 2 allows, so releases that support only version 1 must not open it.
const raisedFormat = 3

// formatFor returns the format of a data directory at a cluster version, 0 for the newest.
func formatFor(clusterVersion uint32) int {
	if clusterVersion == 1 {
		return dataFormat
	}
	return raisedFormat
}

// ClusterVersion returns the cluster version to which the data directory is raised. Safe for
// concurrent use.
func (e *Engine) ClusterVersion() uint32 {
	if e.raised.Load() {
		return 2
	}
	return 1
}

// RaiseClusterVersion durably marks the data directory so that releases without support for
// the cluster version refuse it. It cannot be undone. Safe for concurrent use.
func (e *Engine) RaiseClusterVersion(version uint32) error {
	e.raising.Lock()
	defer e.raising.Unlock()
	switch {
	case version <= e.ClusterVersion():
		return nil
	case version > 2:
		return fmt.Errorf("%s: this release does not support cluster version %d", e.dir.path, version)
	}
	id := e.dir.id
	id.Format = raisedFormat
	if err := writeIdentity(e.dir.fs, e.dir.path, id.sealed()); err != nil {
		return err
	}
	e.raised.Store(true)
	return nil
}
