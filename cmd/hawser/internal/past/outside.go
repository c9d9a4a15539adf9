package past

import (
	"context"
	"maps"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/cmd/hawser/internal/kubecheck"
	"github.com/hawser-kv/hawser/internal/kube"
)

// outside has, for each API server, what the objects of a plan refer to.
type outside map[kube.Root]*kubecheck.Outside

// add takes a value that is to be written.
func (o outside) add(key, value []byte) {
	object, _ := kube.Recognize(value)
	if object.UID == "" {
		return
	}
	if root, ok := kube.RootOf(key, &object); ok {
		if o[root] == nil {
			o[root] = kubecheck.NewOutside(string(root))
		}
		o[root].Add(key, value)
	}
}

// Outside describes what the plan's Kubernetes objects refer to and the undo does not bring back, such as volumes.
// orphans are about the objects that cannot exist without it.
func (u *Undo) Outside(ctx context.Context) (notes, orphans []string, _ error) {
	for _, root := range slices.Sorted(maps.Keys(u.outside)) {
		more, err := u.outside[root].Notes(ctx, patientKV{u.s})
		if notes = append(notes, more...); err == nil {
			more, err = u.outside[root].Orphans(ctx, patientKV{u.s})
		}
		if err != nil {
			return nil, nil, err
		}
		orphans = append(orphans, more...)
	}
	return notes, orphans, nil
}

// patientKV reads with the source's timeout and retries.
type patientKV struct{ s *Source }

func (kv patientKV) Range(ctx context.Context, r *pb.RangeRequest, _ ...grpc.CallOption) (*pb.RangeResponse, error) {
	return call(ctx, kv.s, pb.NewKVClient(kv.s.cfg.Conn).Range, r)
}
