package engine

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/capacity/shortage"
	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/range/raftlog"
)

// Errors of a data directory that cannot be used. Nothing in it is changed.
var (
	// ErrInUse: another server or command, possibly in this process, has the directory.
	ErrInUse = errors.New("the data directory is in use by another process or embedded server: stop that one, or choose another --data-dir")
	// ErrNewerFormat: a newer release wrote it.
	ErrNewerFormat = errors.New("the data directory was written by a newer release of hawser: run that release or a later one")
	// ErrEtcdData: it belongs to an etcd.
	ErrEtcdData = errors.New("the data directory belongs to an etcd server: choose an empty --data-dir")
	// ErrOtherCluster: its parts come from different clusters.
	ErrOtherCluster = errors.New("the data directory holds parts of different clusters or nodes: restore all of it from one copy")
	// ErrDamaged: it cannot be read.
	ErrDamaged = errors.New("the data directory is corrupt: restore it from a copy, or start with an empty --data-dir; a member of a cluster must be replaced instead: " +
		"run 'etcdctl member remove' and 'etcdctl member add', then start it with an empty --data-dir and --initial-cluster-state existing")
	// ErrNoData: it is empty, and was said to have data.
	ErrNoData = errors.New("the data directory is empty, and --initial-cluster-state=existing names no other member to join: " +
		"give the right --data-dir, list the members in --initial-cluster, or use --initial-cluster-state=new for a new cluster")
)

// IsDamage reports whether err says that what is on the disk is not what was
// written, as far as the engine and the packages below this one say so. Pebble marks
// with its own error also what it could not read for a shortage.
func IsDamage(err error) bool {
	return pebble.IsCorruptionError(err) && !shortage.Is(err) || errors.Is(err, raftlog.ErrCorrupt) || errors.Is(err, errCorruptBlob)
}

// lacksFile reports whether the engine cannot be opened because a file that it
// should have is not there, or is shorter or longer than it was. The engine does
// not say of such an error that it is damage.
func lacksFile(err error) bool {
	return errors.Is(err, os.ErrNotExist) || errors.Is(err, pebble.ErrDBNotPristine) || err != nil && strings.Contains(err.Error(), "object size mismatch")
}

// explain adds to an error of reading a part of a data directory which
// directory and part it is, and what to do where the user can do something.
func explain(dir, part string, err error) error {
	switch {
	case err == nil:
		return nil
	case durable.IsNewer(err):
		return fmt.Errorf("%s: %w: %s: %w", dir, ErrNewerFormat, part, err)
	case IsDamage(err):
		return fmt.Errorf("%s: %w: %s: %w", dir, ErrDamaged, part, err)
	}
	return fmt.Errorf("%s: %s: %w", dir, part, err)
}
