package node

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/engine"
)

// TestDirectoryOfAnotherMemberIsRefused: the data of one member is started with the flags of
// another. The error says whose is what, and what to do.
func TestDirectoryOfAnotherMemberIsRefused(t *testing.T) {
	disk := vfs.NewMem()
	f := &placementpb.Founding{Replicas: 3}
	for id := uint64(1); id <= 3; id++ {
		f.Members = append(f.Members, &placementpb.FoundingMember{
			NodeId: id, Name: fmt.Sprint("n", id), PeerUrls: []string{fmt.Sprintf("http://10.0.0.%d:2380", id)}})
	}
	const noFault = "there is no way to the others"
	start := func(as uint64) string {
		cfg := loneConfig(engine.Config{FS: disk, Dir: "data", NewIDs: func() (clusterID, nodeID uint64) { return 7, as }})
		cfg.Founding, cfg.Connect = f, func(*Core) (Peers, error) { return nil, errors.New(noFault) }
		c, err := OpenCore(cfg)
		if err == nil {
			t.Fatalf("opened %v, which has no way to the others", c)
		}
		return err.Error()
	}
	for range 2 { // new, and again
		if err := start(1); !strings.Contains(err, noFault) {
			t.Fatal(err)
		}
	}
	err := start(2)
	for _, want := range []string{`data: this is the data of member "n1" (1) at http://10.0.0.1:2380`, `of member "n2" (2) at http://10.0.0.2:2380`, "--name", "--data-dir"} {
		if !strings.Contains(err, want) {
			t.Errorf("%s\nlacks %s", err, want)
		}
	}
	// Flags that name no member of this cluster are not followed, as etcd's.
	if err := start(9); !strings.Contains(err, noFault) {
		t.Error(err)
	}
}
