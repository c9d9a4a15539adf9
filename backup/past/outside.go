package past

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/internal/kube"
	"github.com/hawser-kv/hawser/internal/kubeobject"
)

// outside has, for each API server, what the objects of a plan refer to.
type outside map[kube.Root]*kubeobject.Outside

// add takes a value that is to be written.
func (o outside) add(key, value []byte) {
	object, _ := kube.Recognize(value)
	if object.UID == "" {
		return
	}
	if root, ok := kube.RootOf(key, &object); ok {
		if o[root] == nil {
			o[root] = kubeobject.NewOutside(string(root))
		}
		o[root].Add(key, value)
	}
}

// Outside describes what the plan's Kubernetes objects refer to and the undo does not bring back, such as volumes.
// orphans are about the objects that cannot exist without it.
func (u *Undo) Outside(ctx context.Context) (notes, orphans []string, _ error) {
	for _, root := range slices.Sorted(maps.Keys(u.outside)) {
		more, err := u.outside[root].Notes(ctx, u.s)
		if notes = append(notes, more...); err == nil {
			more, err = u.outside[root].Orphans(ctx, u.s)
		}
		if err != nil {
			return nil, nil, err
		}
		orphans = append(orphans, more...)
	}
	stranded, err := u.stranded(ctx)
	return notes, append(orphans, stranded...), err
}

// isLasting reports whether a key has an object that neither expires nor ends with an owner.
func isLasting(kv *mvccpb.KeyValue) bool {
	o, isObject := kube.Recognize(kv.GetValue())
	return isObject && kv.Lease == 0 && len(o.Owners) == 0
}

// removals has the namespaces that a plan deletes, and how many lasting objects it deletes in each namespace.
type removals struct {
	namespaces []Namespace
	objects    map[Namespace]int
}

func (r *removals) add(deleted *mvccpb.KeyValue) {
	o, _ := kube.Recognize(deleted.Value)
	if o.UID == "" {
		return
	}
	switch root, ok := kube.RootOf(deleted.Key, &o); {
	case ok && o.IsNamespace():
		r.namespaces = append(r.namespaces, Namespace{root, o.Name})
	case ok && isLasting(deleted):
		r.objects[Namespace{root, o.Namespace}]++
	}
}

// stranded describes the objects that stay although the plan deletes their namespace. Kubernetes never collects those.
func (u *Undo) stranded(ctx context.Context) (sentences []string, _ error) {
	for _, namespace := range u.removals.namespaces {
		s, left := *u.s, -u.removals.objects[namespace]
		s.cfg.Keys = Keys{Selectors: []Selector{namespace}}
		err := s.listSelected(ctx, s.cfg.Keys.cover().spans[0], s.Revision(), nil, func(kv *mvccpb.KeyValue) error {
			if o, _ := kube.Recognize(kv.Value); o.Namespace != "" && isLasting(kv) {
				left++
			}
			return nil
		})
		if err != nil && !errors.Is(rpctypes.Error(err), rpctypes.ErrPermissionDenied) {
			return nil, err
		} else if left > 0 {
			sentences = append(sentences, fmt.Sprintf("The Namespace %q is deleted, but some of its objects (%d) stay. To remove it with all of them, use kubectl instead.", namespace.Name, left))
		}
	}
	return sentences, nil
}

// Range implements kubeobject.Reader, with the source's timeout and retries.
func (s *Source) Range(ctx context.Context, r *pb.RangeRequest, _ ...grpc.CallOption) (*pb.RangeResponse, error) {
	return call(ctx, s, pb.NewKVClient(s.cfg.Conn).Range, r)
}
