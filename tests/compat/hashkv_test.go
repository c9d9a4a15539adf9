package compat

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// TestHashKVAroundCompactions compares HashKV at every revision after each compaction.
func TestHashKVAroundCompactions(t *testing.T) {
	t.Parallel()
	put := func(key, value string) Op {
		return Op{Kind: Put, Request: &pb.PutRequest{Key: []byte(key), Value: []byte(value)}}
	}
	del := func(key string) Op { return Op{Kind: DeleteRange, Request: &pb.DeleteRangeRequest{Key: []byte(key)}} }
	ops := []Op{put("a", "1"), put("a", "2"), del("a"), put("a", "3")}
	// The keyspace is empty at some of these revisions, with or without a tombstone there.
	for range 3 {
		ops = append(ops, put("b", "1"), del("a"), del("b"), put("a", "4"))
	}
	last := int64(1 + len(ops))
	hashAll := func() {
		for rev := range last + 2 {
			ops = append(ops, Op{Kind: HashKV, Request: &pb.HashKVRequest{Revision: rev}})
		}
	}
	hashAll()
	// More than the ten whose hashes are kept.
	for _, rev := range []int64{0, 1, 4, 5, 6, 8, 9, 10, 11, 12, 13, 16, 17} {
		ops = append(ops, Op{Kind: Compact, Request: &pb.CompactionRequest{Revision: rev, Physical: rev%2 == 0}})
		hashAll()
	}
	settings := ReadSettings(t)
	Campaign{Target: settings.Target}.Replay(t, settings, ops)
}
