package history

import (
	"math"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proxy/watch"
)

// Messages returns what a client without a tenant gets of some responses, up to the first error. versions may be nil
// if no watcher asks for previous ones.
func Messages(versions watch.Versions, responses ...*watch.Response) (out []*pb.WatchResponse, _ error) {
	encoder := &watch.Encoder{Space: stored{}, Versions: versions, LiveBytes: math.MaxInt, HistoryBytes: math.MaxInt}
	for _, r := range responses {
		for more := true; more; more = r.HasEvents() {
			m, err := r.Cut(encoder)
			if err != nil {
				return out, err
			}
			for piece, err := range m.Events {
				if err == nil {
					err = proto.UnmarshalOptions{Merge: true}.Unmarshal(piece, m.Frame)
				}
				if err != nil {
					return out, err
				}
			}
			out = append(out, m.Frame)
		}
	}
	return out, nil
}

type stored struct{}

func (stored) ID() uint64                                        { return 0 }
func (stored) Row(kv *mvccpb.KeyValue) (*mvccpb.KeyValue, error) { return kv, nil }
