package kubeobject

import (
	"context"
	"maps"
	"slices"

	"github.com/hawser-kv/hawser/internal/kube"
)

const (
	snapshotsFolder = "snapshot.storage.k8s.io/volumesnapshots/"
	contentsFolder  = "snapshot.storage.k8s.io/volumesnapshotcontents/"
)

// snapshots are the restored VolumeSnapshots.
type snapshots struct {
	// contents has the VolumeSnapshot of each VolumeSnapshotContent.
	contents   map[string]string
	unreadable int
}

func (s *snapshots) add(name string, value []byte) {
	var snapshot struct {
		Status struct{ BoundVolumeSnapshotContentName string }
	}
	if !decode(value, &snapshot) {
		s.unreadable++
	} else if content := snapshot.Status.BoundVolumeSnapshotContentName; content != "" {
		s.contents[content] = name
	}
}

// check notes the contents that will not be there after the undo.
func (s *snapshots) check(ctx context.Context, p present, found *findings) error {
	found.unreadable = s.unreadable
	for _, name := range slices.Sorted(maps.Keys(s.contents)) {
		if p.written[contentsFolder+name] {
			continue
		}
		value, err := p.get(ctx, contentsFolder+name)
		switch {
		case err != nil:
			return err
		case value == nil || kube.IsBeingDeleted(value):
			found.add("The content %q of the VolumeSnapshot %q is gone.", name, s.contents[name])
		}
	}
	return nil
}
