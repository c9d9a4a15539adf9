package main

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// nodesJSON is a part of the output of `node list`.
type nodesJSON struct {
	Nodes []struct {
		ID         uint64
		ClientURLs []string `json:"client_urls"`
		Load       *struct {
			DiskFreeBytes uint64 `json:"disk_free_bytes"`
		}
	}
}

func TestNodeList(t *testing.T) {
	addr := listenAdmin(t, newFakeAdmin())
	code, stdout, stderr := execute(t, "", "node", "list", "--endpoints", addr)
	const want = `ID   NAME  ALIVE  REPLICAS  LEADERS  DISK USED  DISK FREE  VERSION  PEER ADDRS     CLIENT ADDRS                 ZONE  ROLE  LABELS  GROWTH/DAY  FULL IN
abc  n1    true   3         1        5120 KiB   30 GiB     v1       http://a:2380  http://a:2379,http://b:2379  -     -     -       2048 MiB    15d
def  n2    false  2         -        -          -          -        http://c:2380  -                            -     -     -       -           -
`
	if code != 0 || stdout != want {
		t.Errorf("code %d, %s\n%s\nwant\n%s", code, stderr, stdout, want)
	}
	code, stdout, _ = execute(t, "", "node", "list", "--endpoints", addr, "-o", "json")
	var list nodesJSON
	if err := json.Unmarshal([]byte(stdout), &list); err != nil || code != 0 {
		t.Fatal(code, err)
	}
	if len(list.Nodes) != 2 || list.Nodes[0].Load.DiskFreeBytes != 30<<30 || list.Nodes[1].Load != nil || list.Nodes[1].ClientURLs == nil {
		t.Errorf("%+v", list)
	}
}

// TestTransferLeaderFindsTheNode: by its name, or by the id that node list shows.
func TestTransferLeaderFindsTheNode(t *testing.T) {
	addr := listenAdmin(t, newFakeAdmin())
	for _, tc := range []struct {
		args   []string
		code   int
		stdout string
		stderr string
	}{
		{[]string{"1", "n2"}, 0, "node n2 leads range 1\n", ""},
		{[]string{"1", "def"}, 0, "node def leads range 1\n", ""},
		{[]string{"1", "fff"}, exitNotFound, "", "no node fff"},
		{[]string{"1", "n3"}, exitNotFound, "", "no node n3"},
		{[]string{"9", "n2"}, exitNotFound, "", "no range 9"},
		{[]string{"x", "n2"}, exitUsage, "", "not a range id"},
		{[]string{"1"}, exitUsage, "", "accepts 2 arg"},
	} {
		code, stdout, stderr := execute(t, "", slices.Concat([]string{"range", "transfer-leader", "--endpoints", addr}, tc.args)...)
		if code != tc.code || stdout != tc.stdout || !strings.Contains(stderr, tc.stderr) {
			t.Errorf("%v: code %d, %q, %q", tc.args, code, stdout, stderr)
		}
	}
}

// TestRangeOfOtherNodesHasNoFigures: the node that is asked knows none, and 0 would be a
// lie. Names that say nothing are left out.
func TestRangeOfOtherNodesHasNoFigures(t *testing.T) {
	r := &adminpb.RangeInfo{Desc: &rangepb.RangeDescriptor{RangeId: 1, Epoch: 1, Replicas: []*rangepb.Replica{
		{NodeId: 0xb, ReplicaId: 1}, {NodeId: 0xc, ReplicaId: 2}, {NodeId: 0xd, ReplicaId: 3}, {NodeId: 0xe, ReplicaId: 4}}}, LeaderNodeId: 0xc}
	got := rangeRow(r, map[uint64]string{0xa: "default", 0xb: "b", 0xc: "default", 0xd: ""})
	want := []string{"1", "-", "-", "1", "-", "-", "-", "-", "c", "b,c,d,e"}
	for i := range want {
		if got[i] != want[i] {
			t.Errorf("column %s is %s, want %s", rangeHeader[i], got[i], want[i])
		}
	}
}
