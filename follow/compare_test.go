package follow

import (
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/internal/background"
)

// countedKeys has keys and a count, which may be wrong. Lists omit the keys beyond the count.
type countedKeys struct {
	Source
	keys  []string
	count int64
}

func (c countedKeys) Range(_ *background.Task, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	resp := &pb.RangeResponse{Count: c.count}
	for i, key := range c.keys {
		if key == string(r.Key) || r.RangeEnd != nil && int64(i) < c.count {
			resp.Kvs = append(resp.Kvs, &mvccpb.KeyValue{Key: []byte(key)})
		}
	}
	return resp, nil
}

// countedCopy is a copy that has such keys.
type countedCopy struct {
	ingest.Writer
	keys countedKeys
}

func (c *countedCopy) Range(t *background.Task, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	return c.keys.Range(t, r)
}

func TestOnlyKeysConfirmADifferentCount(t *testing.T) {
	ours := countedKeys{keys: []string{"a"}, count: 1}
	s := &Session{Config: new(Config)}
	s.target, _ = newClusterCopy(s, nil)
	s.writer = &countedCopy{keys: ours}
	background.Run(t.Context(), func(task *background.Task) {
		s.source = countedKeys{keys: []string{"a"}, count: 2}
		if err := s.checkCount(task, 0); err != nil {
			t.Errorf("a wrong count halted the follower: %v", err)
		}
		s.source = countedKeys{keys: []string{"a"}, count: 0}
		if err := s.checkCount(task, 0); err == nil || !strings.Contains(err.Error(), "a list omitted") {
			t.Errorf("a hidden key gave %v", err)
		}
		s.source = countedKeys{keys: []string{"a", "b"}, count: 2}
		if err := s.checkCount(task, 0); err == nil || !strings.Contains(err.Error(), "restored or replaced") {
			t.Errorf("a missing key gave %v", err)
		}
	})
}
