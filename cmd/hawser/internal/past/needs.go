package past

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/cmd/hawser/internal/kubecheck"
	"github.com/hawser-kv/hawser/internal/kube"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

const (
	// stemBytes is how much of a kind begins its resource's name, however irregular the plural is.
	stemBytes = 3
	// maxOrphanNotes bounds the sentences about missing owners.
	maxOrphanNotes = 20
)

// need is a namespace, or the owners of which some objects need one.
type need struct {
	root      kube.Root
	namespace string
	// owners is empty for the namespace itself.
	owners []kube.Owner
	// count is the number of those objects, and key is that of one.
	count int64
	key   []byte
}

// needs has what the Kubernetes objects of a plan cannot exist without. The zero value is empty.
type needs struct {
	byName map[string]*need
	// written has the UIDs of the plan's objects, and the keys of its namespaces.
	written map[string]bool
	// outside has what else they refer to, by root.
	outside map[kube.Root]*kubecheck.Outside
	// directories has those of each root, once they are listed.
	directories map[kube.Root][]string
}

// add takes a value that is to be written.
func (n *needs) add(key, value []byte) {
	o, _ := kube.Recognize(value)
	root, ok := kube.RootOf(key, &o)
	if o.UID == "" || !ok {
		return
	}
	if n.byName == nil {
		n.byName, n.written, n.directories = map[string]*need{}, map[string]bool{}, map[kube.Root][]string{}
		n.outside = map[kube.Root]*kubecheck.Outside{}
	}
	if n.outside[root] == nil {
		n.outside[root] = kubecheck.NewOutside(string(root))
	}
	n.outside[root].Add(key, value)
	if n.written[o.UID] = true; o.IsNamespace() {
		n.written[string(key)] = true
	}
	count := func(owners []kube.Owner) {
		name := fmt.Sprint(root, " ", o.Namespace, " ", owners)
		if n.byName[name] == nil {
			n.byName[name] = &need{root: root, namespace: o.Namespace, owners: owners, key: bytes.Clone(key)}
		}
		n.byName[name].count++
	}
	if o.Namespace != "" {
		count(nil)
	}
	if len(o.Owners) > 0 {
		count(o.Owners)
	}
}

// Outside describes what the plan's Kubernetes objects refer to and the undo does not bring back, such as volumes.
func (u *Undo) Outside(ctx context.Context) (sentences []string, _ error) {
	for _, root := range slices.Sorted(maps.Keys(u.needs.outside)) {
		more, err := u.needs.outside[root].Notes(ctx, patientKV{s: u.s})
		if err != nil {
			return nil, err
		}
		sentences = append(sentences, more...)
	}
	return sentences, nil
}

// patientKV reads with the source's timeout and retries.
type patientKV struct{ s *Source }

func (kv patientKV) Range(ctx context.Context, r *pb.RangeRequest, _ ...grpc.CallOption) (*pb.RangeResponse, error) {
	return call(ctx, kv.s, pb.NewKVClient(kv.s.cfg.Conn).Range, r)
}

// Orphans describes the plan's Kubernetes objects whose owners or namespace are neither in the plan nor alive in
// the cluster. It passes over what the user may not read.
func (u *Undo) Orphans(ctx context.Context) (sentences []string, _ error) {
	for _, name := range slices.Sorted(maps.Keys(u.needs.byName)) {
		n := u.needs.byName[name]
		met, err := u.isMet(ctx, n)
		switch {
		case met || rpctypes.Error(err) == rpctypes.ErrPermissionDenied:
		case err != nil:
			return nil, err
		case len(sentences) == maxOrphanNotes:
			return append(sentences, "More objects lack their owners."), nil
		case len(n.owners) == 0:
			sentences = append(sentences, fmt.Sprintf("Namespace %s is deleted, so Kubernetes cannot use %d objects, such as %s. Select the namespace too.",
				n.namespace, n.count, adminpb.KeyText(n.key)))
		default:
			sentences = append(sentences, fmt.Sprintf("%s %s is deleted, so the garbage collector deletes %d objects again, such as %s. Select their owner too.",
				n.owners[0].Kind, n.owners[0].Name, n.count, adminpb.KeyText(n.key)))
		}
	}
	return sentences, nil
}

// isMet reports whether a namespace, or one of some owners, exists once the plan is written.
func (u *Undo) isMet(ctx context.Context, n *need) (bool, error) {
	if key := n.root.Namespace(n.namespace); len(n.owners) == 0 {
		if u.needs.written[string(key)] {
			return true, nil
		}
		return u.isAlive(ctx, key, "")
	}
	if slices.ContainsFunc(n.owners, func(o kube.Owner) bool { return u.needs.written[o.UID] }) {
		return true, nil
	}
	directories, err := u.directories(ctx, n.root)
	for _, owner := range n.owners {
		for _, directory := range directories {
			if !mayHold(directory, owner.Kind) {
				continue
			}
			for _, key := range []string{directory + n.namespace + "/" + owner.Name, directory + owner.Name} {
				if alive, err := u.isAlive(ctx, []byte(key), owner.UID); alive || err != nil {
					return alive, err
				}
			}
		}
	}
	return false, err
}

// mayHold reports whether a resource's directory may be that of a kind.
func mayHold(directory, kind string) bool {
	resource := path.Base(directory)
	return strings.HasPrefix(resource, strings.ToLower(kind[:min(len(kind), stemBytes)])) ||
		kind == "Service" && resource == "specs" || kind == "Node" && resource == "minions"
}

// isAlive reports whether a key has an object that is not being deleted. uid may be empty for any object.
func (u *Undo) isAlive(ctx context.Context, key []byte, uid string) (bool, error) {
	found, err := patientKV{u.s}.Range(ctx, &pb.RangeRequest{Key: key})
	if err != nil || len(found.Kvs) == 0 {
		return false, err
	}
	o, _ := kube.Recognize(found.Kvs[0].Value)
	return o.Encrypted || !o.Deleting && (uid == "" || o.UID == uid), nil
}

// directories lists those of the resources under a root, with one request for each.
func (u *Undo) directories(ctx context.Context, root kube.Root) ([]string, error) {
	if known, ok := u.needs.directories[root]; ok {
		return known, nil
	}
	var found []string
	for keys := prefixSpan([]byte(root)); keys.endsAfter(keys.start); {
		page, err := patientKV{u.s}.Range(ctx, &pb.RangeRequest{Key: keys.start, RangeEnd: keys.end, Limit: 1, KeysOnly: true})
		if err != nil {
			return nil, err
		} else if len(page.Kvs) == 0 {
			break
		}
		keys.start = successor(page.Kvs[0].Key)
		if directory := root.Directory(page.Kvs[0].Key); directory != nil {
			found, keys.start = append(found, string(directory)), prefixSpan(directory).end
		}
	}
	u.needs.directories[root] = found
	return found, nil
}
