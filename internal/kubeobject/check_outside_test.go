package kubeobject

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/internal/kube"
	"github.com/hawser-kv/hawser/tests/support/kubevalue"
)

const root = "/registry/"

// objects are values by their paths.
type objects map[string][]byte

// store answers Range with its objects, or else with its failure.
type store struct {
	pb.KVClient
	objects objects
	failure error
}

func (s store) Range(_ context.Context, r *pb.RangeRequest, _ ...grpc.CallOption) (*pb.RangeResponse, error) {
	if len(r.RangeEnd) > 0 && r.Limit == 0 {
		return nil, errors.New("a list has no limit")
	}
	response := &pb.RangeResponse{}
	for _, path := range slices.Sorted(maps.Keys(s.objects)) {
		if key := []byte(root + path); bytes.Equal(key, r.Key) || bytes.Compare(key, r.Key) > 0 && bytes.Compare(key, r.RangeEnd) < 0 {
			if response.More = r.Limit > 0 && len(response.Kvs) == int(r.Limit); response.More {
				break
			}
			response.Kvs = append(response.Kvs, &mvccpb.KeyValue{Key: key, Value: s.objects[path]})
		}
	}
	return response, s.failure
}

func notes(t *testing.T, restored objects, now store) ([]string, error) {
	o := NewOutside(root)
	for _, path := range slices.Sorted(maps.Keys(restored)) {
		o.Add([]byte(root+path), restored[path])
	}
	return o.Notes(t.Context(), now)
}

// wantNotes expects one note for each pattern.
func wantNotes(t *testing.T, restored objects, now store, patterns ...string) {
	t.Helper()
	got, err := notes(t, restored, now)
	if err != nil || !slices.EqualFunc(got, patterns, func(note, pattern string) bool { return regexp.MustCompile(pattern).MatchString(note) }) {
		t.Errorf("%v; the notes are\n%s\nwant\n%s", err, strings.Join(got, "\n"), strings.Join(patterns, "\n"))
	}
}

func having(o objects) store { return store{objects: o} }

func object(kind, fields string) []byte {
	return fmt.Appendf(nil, `{"apiVersion":"v1","kind":%q,"metadata":{"uid":"other"},%s}`, kind, fields)
}

var (
	encrypted = kubevalue.Encrypted(kube.Object{}, "")
	deleting  = kubevalue.Protobuf(kube.Object{APIVersion: "v1", Kind: "PersistentVolume", UID: "u", Deleting: true}, "")
)

func TestVolumesOfClaims(t *testing.T) {
	const path = volumesFolder + "pv1"
	restored := objects{claimsFolder + "shop/data": readSample(t, "claim"), claimsFolder + "shop/pending": object("PersistentVolumeClaim", `"spec":{}`)}
	claim, _ := kube.Recognize(readSample(t, "claim"))
	released := func(uid, policy string) store {
		return having(objects{path: object("PersistentVolume", fmt.Sprintf(
			`"spec":{"claimRef":{"namespace":"a","name":"b","uid":%q},"persistentVolumeReclaimPolicy":%q},"status":{"phase":"Released"}`, uid, policy))})
	}
	wantNotes(t, restored, having(objects{path: readSample(t, "volume"), volumesFolder + "pv2": encrypted}))
	wantNotes(t, restored, having(objects{path: object("PersistentVolume", `"status":{"phase":"Available"}`)}))
	wantNotes(t, restored, released(claim.UID, "Retain"))
	wantNotes(t, restored, released(claim.UID, "Delete"), `"Delete", so its data may be gone`)
	wantNotes(t, restored, released("new", "Retain"), `bound to another claim, "a/b" with the UID "new"`)
	wantNotes(t, restored, having(nil), `^The volume "pv1" of the claim "shop/data" is gone`)
	wantNotes(t, restored, having(objects{path: deleting}), "is being deleted")
	wantNotes(t, restored, having(objects{path: encrypted}), "volumes of claims: some objects are encrypted")

	restored[path] = readSample(t, "volume")
	wantNotes(t, restored, released("new", "Retain"))
	wantNotes(t, restored, having(nil), "is restored too, but its storage")
}

func TestAllocationsOfServices(t *testing.T) {
	const path = servicesFolder + "shop/web"
	restored := objects{path: readSample(t, "service"), servicesFolder + "shop/headless": object("Service", `"spec":{"clusterIP":"None"}`)}
	now := objects{servicesFolder + "a/headless": object("Service", `"spec":{"clusterIP":"None","ports":[{"port":80}]}`)}
	for i := range 300 { // several pages
		now[fmt.Sprint(servicesFolder, "a/", i)] = object("Service", fmt.Sprintf(`"spec":{"clusterIP":"fd00::%d"}`, i))
	}
	const balancer = `load balancer of the Service "shop/web" may have released its address "192.0.2.7"`
	wantNotes(t, restored, having(now), "three minutes", balancer)
	now[path] = readSample(t, "service")
	wantNotes(t, restored, having(now))
}

func TestContentsOfSnapshots(t *testing.T) {
	restored := objects{snapshotsFolder + "shop/s": object("VolumeSnapshot", `"status":{"boundVolumeSnapshotContentName":"c"}`)}
	now := objects{}
	wantNotes(t, restored, having(now), `^The content "c" of the VolumeSnapshot "shop/s" is gone`)
	now[contentsFolder+"c"] = object("VolumeSnapshotContent", `"spec":{}`)
	wantNotes(t, restored, having(now))
}

func TestNotesAreBounded(t *testing.T) {
	restored := objects{}
	for i := range 1000 {
		restored[fmt.Sprint(claimsFolder, "shop/", i)] = object("PersistentVolumeClaim", fmt.Sprintf(`"spec":{"volumeName":"pv%d"}`, i))
	}
	wantNotes(t, restored, having(nil), append(slices.Repeat([]string{"is gone"}, maxNotes), "^There are 980 more such notes about the volumes")...)
}

func TestWhatCannotBeCheckedIsSaid(t *testing.T) {
	denied := store{failure: rpctypes.ErrGRPCPermissionDenied}
	wantNotes(t, objects{"secrets/shop/a": encrypted, "deployments/shop/web": readSample(t, "deployment"), claimsFolder + "plain": []byte("text")}, denied)
	wantNotes(t, objects{claimsFolder + "shop/a": encrypted, claimsFolder + "shop/b": encrypted, servicesFolder + "shop/a": encrypted}, denied,
		"volumes of claims: some objects are encrypted", "Services: some objects are encrypted")
	restored := objects{claimsFolder + "shop/data": readSample(t, "claim")}
	wantNotes(t, restored, denied, "^Could not check the volumes of claims: permission denied.$")
	if _, err := notes(t, restored, store{failure: context.Canceled}); !errors.Is(err, context.Canceled) {
		t.Errorf("a failed read returns %v", err)
	}
}
