package host

import (
	"errors"
	"io/fs"
	"slices"
	"strings"

	"github.com/hawser-kv/hawser/range/engine"
)

// removeReceived removes the snapshots that an earlier run was receiving: numbered directories of
// tables. Anything else stays, because users keep backups in a directory of the same name.
func removeReceived(e *engine.Engine) error {
	disk := e.Options.FS
	names, err := disk.List(e.SnapshotDir())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	slices.Sort(names) // for the simulation
	for _, name := range names {
		if strings.Trim(name, "0123456789") != "" {
			continue
		}
		dir := disk.PathJoin(e.SnapshotDir(), name)
		files, err := disk.List(dir)
		if err != nil || slices.ContainsFunc(files, func(file string) bool { return !strings.HasSuffix(file, ".sst") }) {
			continue
		}
		if err := disk.RemoveAll(dir); err != nil {
			return err
		}
	}
	return nil
}
