package kubeobject

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/hawser-kv/hawser/internal/kube"
)

const (
	definitionsFolder = "apiextensions.k8s.io/customresourcedefinitions/"
	snapshotsFolder   = "snapshot.storage.k8s.io/volumesnapshots/"
	contentsFolder    = "snapshot.storage.k8s.io/volumesnapshotcontents/"
)

// needs are the single objects that restored objects need.
type needs struct {
	// definitions has the number of custom resources of each definition.
	definitions map[string]int
	// contents has the VolumeSnapshot of each VolumeSnapshotContent.
	contents            map[string]string
	unreadableSnapshots int
}

func (n *needs) add(path string, value []byte) {
	// A custom resource is at GROUP/PLURAL/..., and its group has a dot. So are two built-in groups.
	if parts := strings.SplitN(path, "/", 3); len(parts) == 3 && strings.Contains(parts[0], ".") &&
		parts[0] != "apiextensions.k8s.io" && parts[0] != "apiregistration.k8s.io" {
		n.definitions[parts[1]+"."+parts[0]]++
	}
	if name, isSnapshot := strings.CutPrefix(path, snapshotsFolder); isSnapshot {
		var snapshot struct {
			Status struct{ BoundVolumeSnapshotContentName string }
		}
		if !decode(value, &snapshot) {
			n.unreadableSnapshots++
		} else if content := snapshot.Status.BoundVolumeSnapshotContentName; content != "" {
			n.contents[content] = name
		}
	}
}

// loss returns what has happened to the object at a path, or "" if it will be there after the undo.
// uid is empty if any object will do.
func (p present) loss(ctx context.Context, path, uid string, found *findings) (string, error) {
	if p.written[path] {
		return "", nil
	}
	value, err := p.get(ctx, path)
	switch object, ok := kube.Recognize(value); {
	case err != nil:
		return "", err
	case value == nil:
		return "is gone", nil
	case !ok || object.Encrypted:
		found.unreadable++
	case uid != "" && object.UID != uid:
		return "has been replaced", nil
	case object.Deleting:
		return "is being deleted", nil
	}
	return "", nil
}

func (n *needs) checkDefinitions(ctx context.Context, p present, found *findings) error {
	for _, name := range slices.Sorted(maps.Keys(n.definitions)) {
		loss, err := p.loss(ctx, definitionsFolder+name, "", found)
		if err != nil {
			return err
		}
		if loss != "" {
			found.add("The CustomResourceDefinition %q %s. Kubernetes serves its restored objects (%d) only while it exists.", name, loss, n.definitions[name])
		}
	}
	return nil
}

func (n *needs) checkSnapshots(ctx context.Context, p present, found *findings) error {
	found.unreadable = n.unreadableSnapshots
	for _, name := range slices.Sorted(maps.Keys(n.contents)) {
		loss, err := p.loss(ctx, contentsFolder+name, "", found)
		if err != nil {
			return err
		}
		if loss != "" {
			found.add("The content %q of the VolumeSnapshot %q %s.", name, n.contents[name], loss)
		}
	}
	return nil
}
