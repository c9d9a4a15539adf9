package kubeobject

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/internal/kube"
)

// stemBytes is how much of a kind begins its resource's name, however irregular the plural is.
const stemBytes = 3

// dependents are restored objects that need the same namespace, or one of the same owners.
type dependents struct {
	namespace string
	// owners is empty if they need the namespace.
	owners []kube.Owner
	count  int
	// example is the path of one.
	example string
}

// families has what restored objects cannot exist without.
type families struct {
	dependents map[string]*dependents
	// restored has the UIDs of the objects.
	restored map[string]bool
	// folders are those of all resources. It is nil until they are listed.
	folders []string
}

func (f *families) add(path string, o kube.Object) {
	f.restored[o.UID] = true
	count := func(owners []kube.Owner) {
		name := fmt.Sprint(o.Namespace, " ", owners)
		if f.dependents[name] == nil {
			f.dependents[name] = &dependents{namespace: o.Namespace, owners: owners, example: path}
		}
		f.dependents[name].count++
	}
	if o.Namespace != "" {
		count(nil)
	}
	if len(o.Owners) > 0 {
		count(o.Owners)
	}
}

// Orphans returns a sentence for the added objects whose owners or namespace are neither added nor alive in the
// cluster. It passes over what the user may not read.
func (o *Outside) Orphans(ctx context.Context, kv Reader) ([]string, error) {
	var found findings
	for _, name := range slices.Sorted(maps.Keys(o.families.dependents)) {
		d := o.families.dependents[name]
		lost, err := o.families.lacks(ctx, present{kv, o.root, o.written}, d)
		switch {
		case errors.Is(rpctypes.Error(err), rpctypes.ErrPermissionDenied):
		case err != nil:
			return nil, fmt.Errorf("checking the owners of objects: %w", err)
		case lost && len(d.owners) == 0:
			found.add("The Namespace %q is deleted, so Kubernetes cannot use its objects (%d), such as %q. Select the namespace too.", d.namespace, d.count, d.example)
		case lost:
			found.add("The %s %q is deleted, so the garbage collector deletes its objects (%d) again, such as %q. Select their owner too.",
				d.owners[0].Kind, d.owners[0].Name, d.count, d.example)
		}
	}
	if found.more > 0 {
		found.notes = append(found.notes, fmt.Sprintf("There are %d more such notes about owners.", found.more))
	}
	return found.notes, nil
}

// lacks reports whether a namespace, or all of some owners, are gone once the undo is written.
func (f *families) lacks(ctx context.Context, p present, d *dependents) (_ bool, err error) {
	if len(d.owners) == 0 {
		loss, err := p.loss(ctx, "namespaces/"+d.namespace, "", new(findings))
		return loss != "", err
	}
	if slices.ContainsFunc(d.owners, func(o kube.Owner) bool { return f.restored[o.UID] }) {
		return false, nil
	}
	if f.folders == nil {
		if f.folders, err = p.folders(ctx); err != nil {
			return false, err
		}
	}
	p.written = nil // What the undo writes at an owner's path is not that owner.
	for _, owner := range d.owners {
		for _, folder := range f.folders {
			if !mayHold(folder, owner.Kind) {
				continue
			}
			for _, path := range []string{folder + d.namespace + "/" + owner.Name, folder + owner.Name} {
				if loss, err := p.loss(ctx, path, owner.UID, new(findings)); loss == "" || err != nil {
					return false, err
				}
			}
		}
	}
	return true, nil
}

// mayHold reports whether a resource's folder may be that of a kind.
func mayHold(folder, kind string) bool {
	return strings.HasPrefix(path.Base(folder), strings.ToLower(kind[:min(len(kind), stemBytes)])) ||
		kind == "Service" && folder == servicesFolder || kind == "Node" && folder == "minions/"
}

// folders lists those of the resources, with one request for each.
func (p present) folders(ctx context.Context) ([]string, error) {
	folders := []string{}
	for from, end := p.root, clientv3.GetPrefixRangeEnd(p.root); from < end; {
		page, err := p.kv.Range(ctx, &pb.RangeRequest{Key: []byte(from), RangeEnd: []byte(end), Limit: 1, KeysOnly: true})
		if err != nil {
			return nil, err
		} else if len(page.Kvs) == 0 {
			break
		}
		from = string(page.Kvs[0].Key) + "\x00"
		if directory := string(kube.Root(p.root).Directory(page.Kvs[0].Key)); directory != "" {
			folders, from = append(folders, strings.TrimPrefix(directory, p.root)), clientv3.GetPrefixRangeEnd(directory)
		}
	}
	return folders, nil
}
