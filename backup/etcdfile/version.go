package etcdfile

import (
	"errors"
	"fmt"
)

// ErrNewerVersion means that a file is of a later etcd 3 than this release knows. See
// ReadOptions.SkipVersionCheck.
var ErrNewerVersion = errors.New("use a newer Hawser, downgrade etcd first, or add --skip-version-check if etcd's schema has not changed")

// CheckStorageVersion returns an error unless files of a version are accepted. The version is empty
// before etcd 3.6. Errors: ErrNewerVersion, and another if no option makes the version readable.
func (o ReadOptions) CheckStorageVersion(version string) error {
	if version == "" {
		return nil
	}
	const format = "the snapshot has etcd's storage version %.20q, and this release reads up to 3.%d: %w"
	var major, minor, patch uint
	if _, err := fmt.Sscanf(version, "%d.%d.%d", &major, &minor, &patch); err != nil || major != 3 {
		return fmt.Errorf(format, version, newestMinorVersion, errors.New("use a newer Hawser, or downgrade etcd first"))
	}
	if minor > newestMinorVersion && !o.SkipVersionCheck {
		return fmt.Errorf(format, version, newestMinorVersion, ErrNewerVersion)
	}
	return nil
}

// VersionWarnings has a sentence for the operator if the file was opened despite its version.
func (r *Reader) VersionWarnings() []string {
	if (ReadOptions{}).CheckStorageVersion(r.StorageVersion()) == nil {
		return nil
	}
	return []string{fmt.Sprintf("Storage version %.20q was read as 3.%d. Anything that a later etcd has added to its schema is left behind.",
		r.StorageVersion(), newestMinorVersion)}
}
