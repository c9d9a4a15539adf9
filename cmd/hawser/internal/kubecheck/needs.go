package kubecheck

import (
	"cmp"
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

type groupKind struct{ group, kind string }

func groupKindOf(o kube.Owner) groupKind {
	group, _, named := strings.Cut(o.APIVersion, "/")
	if !named {
		group = ""
	}
	return groupKind{group, o.Kind}
}

// builtInOwners has the folders of the built-in kinds without a namespace that commonly own objects.
var builtInOwners = map[groupKind]string{
	{"", "Namespace"}:        "namespaces/",
	{"", "Node"}:             "minions/",
	{"", "PersistentVolume"}: volumesFolder,
	{"rbac.authorization.k8s.io", "ClusterRole"}:         "clusterroles/",
	{"rbac.authorization.k8s.io", "ClusterRoleBinding"}:  "clusterrolebindings/",
	{"apiextensions.k8s.io", "CustomResourceDefinition"}: definitionsFolder,
}

// needs are the single objects that restored objects need.
type needs struct {
	// definitions has the number of custom resources of each definition.
	definitions map[string]int
	// owners has the path of the first object of each owner, and restored has the UIDs of all objects.
	owners   map[kube.Owner]string
	restored map[string]bool
	// contents has the VolumeSnapshot of each VolumeSnapshotContent.
	contents            map[string]string
	unreadableSnapshots int
}

func (n *needs) add(path string, value []byte, object kube.Object) {
	if n.restored == nil {
		*n = needs{definitions: map[string]int{}, owners: map[kube.Owner]string{}, restored: map[string]bool{}, contents: map[string]string{}}
	}
	n.restored[object.UID] = true
	for _, owner := range object.Owners {
		n.owners[owner] = cmp.Or(n.owners[owner], path)
	}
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

// checkOwners notes the owners that have no namespace, are not restored, and are lost.
func (n *needs) checkOwners(ctx context.Context, p present, found *findings) error {
	owners := slices.DeleteFunc(slices.Collect(maps.Keys(n.owners)), func(o kube.Owner) bool { return n.restored[o.UID] })
	slices.SortFunc(owners, func(a, b kube.Owner) int { return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.UID, b.UID)) })
	folders := maps.Clone(builtInOwners)
	mayBeCustom := func(o kube.Owner) bool {
		return strings.Contains(groupKindOf(o).group, ".") && folders[groupKindOf(o)] == ""
	}
	if slices.ContainsFunc(owners, mayBeCustom) {
		if err := addCustomFolders(ctx, p, folders, found); err != nil {
			return err
		}
	}
	for _, owner := range owners {
		folder, known := folders[groupKindOf(owner)]
		if !known {
			continue
		}
		loss, err := p.loss(ctx, folder+owner.Name, owner.UID, found)
		if err != nil {
			return err
		}
		if loss != "" {
			found.add("The %s %q, which owns %q, %s. The garbage collector deletes an object once all its owners are gone.",
				owner.Kind, owner.Name, n.owners[owner], loss)
		}
	}
	return nil
}

// addCustomFolders adds the folders of the custom kinds that have no namespace.
func addCustomFolders(ctx context.Context, p present, folders map[groupKind]string, found *findings) error {
	return p.each(ctx, definitionsFolder, func(_ string, value []byte) {
		var definition struct {
			Spec struct {
				Group, Scope string
				Names        struct{ Kind, Plural string }
			}
		}
		if !decode(value, &definition) {
			found.unreadable++
		} else if spec := definition.Spec; spec.Scope == "Cluster" {
			folders[groupKind{spec.Group, spec.Names.Kind}] = spec.Group + "/" + spec.Names.Plural + "/"
		}
	})
}
