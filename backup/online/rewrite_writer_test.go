package online_test

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/internal/kube"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/tests/support/bubble"
	"github.com/hawser-kv/hawser/tests/support/kubevalue"
)

// store is a KV service whose requests take a random time.
type store struct {
	pb.KVClient
	mu       sync.Mutex
	random   *rand.Rand
	revision int64
	keys     map[string]*mvccpb.KeyValue
	writes   []write
	// losesAnswers makes every other transaction fail, half of them after they were applied.
	losesAnswers bool
	txns         int
	// controller, unless nil, acts on each write.
	controller func(write)
	// afterRead, unless nil, acts on each read.
	afterRead func()
}

type write struct {
	key      string
	value    []byte
	revision int64
	at       time.Time
}

func newStore(seed uint64) *store {
	return &store{random: rand.New(rand.NewPCG(seed, 1)), revision: 1, keys: map[string]*mvccpb.KeyValue{}}
}

// set puts a value in the present revision, or with nil deletes the key.
func (s *store) set(key string, value []byte) {
	s.writes = append(s.writes, write{key, value, s.revision, time.Now()})
	created := s.keys[key].GetCreateRevision()
	if delete(s.keys, key); created == 0 {
		created = s.revision
	}
	if value != nil {
		s.keys[key] = &mvccpb.KeyValue{Key: []byte(key), Value: value, CreateRevision: created, ModRevision: s.revision}
	}
}

func (s *store) put(key string, value []byte) {
	s.revision++
	s.set(key, value)
}

func (s *store) Range(_ context.Context, r *pb.RangeRequest, _ ...grpc.CallOption) (*pb.RangeResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	found := &pb.RangeResponse{Header: &pb.ResponseHeader{Revision: s.revision}}
	for _, key := range slices.Sorted(maps.Keys(s.keys)) {
		if key == string(r.Key) || key > string(r.Key) && key < string(r.RangeEnd) {
			found.Kvs = append(found.Kvs, s.keys[key])
		}
	}
	if found.More = r.Limit > 0 && len(found.Kvs) > int(r.Limit); found.More {
		found.Kvs = found.Kvs[:r.Limit]
	}
	if s.afterRead != nil {
		s.afterRead()
	}
	return found, nil
}

func (s *store) Txn(_ context.Context, txn *pb.TxnRequest, _ ...grpc.CallOption) (*pb.TxnResponse, error) {
	s.mu.Lock()
	delay := time.Duration(s.random.IntN(5000)) * time.Microsecond
	s.mu.Unlock()
	<-time.After(delay)
	s.mu.Lock()
	defer s.mu.Unlock()
	lost := status.Error(codes.Unavailable, "the server is gone")
	if s.txns++; s.losesAnswers && s.txns%4 == 1 {
		return nil, lost
	}
	before := len(s.writes)
	s.revision++
	done := s.apply(txn)
	if len(s.writes) == before {
		s.revision--
	}
	done.Header = &pb.ResponseHeader{Revision: s.revision}
	if len(s.writes) > before && s.controller != nil {
		s.controller(s.writes[before])
	}
	if s.losesAnswers && s.txns%4 == 3 {
		return nil, lost
	}
	return done, nil
}

func (s *store) apply(txn *pb.TxnRequest) *pb.TxnResponse {
	done := &pb.TxnResponse{Succeeded: true}
	for _, c := range txn.Compare {
		if kv := s.keys[string(c.Key)]; c.Target == pb.Compare_CREATE {
			done.Succeeded = kv.GetCreateRevision() == c.GetCreateRevision()
		} else {
			done.Succeeded = kv.GetModRevision() == c.GetModRevision()
		}
	}
	for _, op := range txn.Success {
		switch {
		case !done.Succeeded:
		case op.GetRequestTxn() != nil:
			done.Responses = append(done.Responses, &pb.ResponseOp{Response: &pb.ResponseOp_ResponseTxn{ResponseTxn: s.apply(op.GetRequestTxn())}})
		case op.GetRequestPut() != nil:
			s.set(string(op.GetRequestPut().Key), op.GetRequestPut().Value)
		default:
			s.set(string(op.GetRequestDeleteRange().Key), nil)
		}
	}
	return done
}

// rewrite gives keys some values, of which nil deletes.
func (s *store) rewrite(t *testing.T, values map[string][]byte) online.RewriteResult {
	t.Helper()
	return s.rewriteWith(t, s.newRewriter(), values)
}

func (s *store) newRewriter() *online.Rewriter {
	return &online.Rewriter{KV: s, Timeout: time.Minute, After: s.revision, Guarded: true, Whole: true, Progress: func(float64) {}}
}

// rewriteWith is rewrite with a writer that may have carried out earlier plans.
func (s *store) rewriteWith(t *testing.T, w *online.Rewriter, values map[string][]byte) online.RewriteResult {
	t.Helper()
	plan := online.NewRewrite(scratch.Space{BesideServer: true}, false)
	defer plan.Close()
	for key, value := range values {
		step := online.Step{Action: online.ActionChange, Key: []byte(key), Value: value, Seen: s.keys[key].GetModRevision()}
		if value == nil {
			step.Action = online.ActionDelete
		} else if step.Seen == 0 {
			step.Action = online.ActionCreate
		}
		if err := plan.Add(step, s.keys[key].GetValue()); err != nil {
			t.Fatal(err)
		}
	}
	s.writes = nil
	done, err := w.Write(t.Context(), plan, online.SparesNone)
	if err != nil {
		t.Fatal(err)
	}
	return done
}

// written returns the last write of a key.
func (s *store) written(key string) (last write) {
	for _, w := range s.writes {
		if w.key == key {
			last = w
		}
	}
	return last
}

func object(kind, namespace, name string, owners ...kube.Object) kube.Object {
	o := kube.Object{APIVersion: "v1", Kind: kind, Namespace: namespace, Name: name, UID: kind + "-" + name}
	for _, owner := range owners {
		o.Owners = append(o.Owners, kube.Owner{APIVersion: owner.APIVersion, Kind: owner.Kind, Name: owner.Name, UID: owner.UID})
	}
	return o
}

func keyOf(o kube.Object) string {
	return strings.ReplaceAll(fmt.Sprintf("/registry/%ss/%s/%s", strings.ToLower(o.Kind), o.Namespace, o.Name), "//", "/")
}

func valuesOf(objects ...kube.Object) map[string][]byte {
	values := map[string][]byte{}
	for _, o := range objects {
		values[keyOf(o)] = kubevalue.Protobuf(o, "")
	}
	return values
}

// randomObjects returns objects, and the pairs of keys of which the first must exist before the second.
func randomObjects(random *rand.Rand) (objects []kube.Object, needs [][2]string) {
	tenant, definition := object("Tenant", "", "t"), object("CustomResourceDefinition", "", "widgets.example.com")
	definition.APIVersion = "apiextensions.k8s.io/v1"
	namespaces := []kube.Object{object("Namespace", "", "a"), object("Namespace", "", "b", tenant)}
	objects = append(namespaces, tenant, definition)
	needs = [][2]string{{keyOf(tenant), keyOf(namespaces[1])}}
	for i := range 150 {
		var owners []kube.Object
		for random.IntN(2) == 0 && len(objects) > 4 {
			owners = append(owners, objects[4+random.IntN(len(objects)-4)])
		}
		namespace := namespaces[random.IntN(2)]
		o := object([]string{"Claim", "Pod", "Set", "Widget"}[random.IntN(4)], namespace.Name, fmt.Sprint(random.IntN(10), "-", i), owners...)
		if o.Kind == "Widget" {
			o.APIVersion, owners = "example.com/v1", append(owners, definition)
		}
		for _, first := range append(owners, namespace) {
			needs = append(needs, [2]string{keyOf(first), keyOf(o)})
		}
		objects = append(objects, o)
	}
	return objects, needs
}

func TestObjectsFollowWhatTheyNeedAndHaveTheirOwnRevisions(t *testing.T) {
	for seed := range uint64(20) {
		bubble.Test(t, func(t *testing.T) {
			s := newStore(seed)
			s.losesAnswers = seed%4 == 0
			objects, needs := randomObjects(s.random)
			values := valuesOf(objects...)
			values["/plain/a"], values["/z"] = []byte("1"), []byte(`{"kind": "Pod"}`)
			values["/registry/a/encrypted"] = kubevalue.Encrypted(object("Secret", "a", "s"), "")
			done := s.rewrite(t, values)
			if want := int64(len(values)); done.Tally[online.ActionCreate].Count != want || done.Revisions != want-1 || s.revision != want || done.First != 2 || done.Last != s.revision {
				t.Fatalf("seed %d: %d keys are at revision %d after %+v", seed, want, s.revision, done)
			}
			if s.written("/plain/a").revision != s.written("/z").revision || s.written("/registry/a/encrypted").revision != s.revision {
				t.Errorf("seed %d: the plain keys differ in their revisions, or the encrypted one is not last", seed)
			}
			for _, pair := range needs {
				if s.written(pair[0]).revision >= s.written(pair[1]).revision {
					t.Fatalf("seed %d: %s does not precede %s", seed, pair[0], pair[1])
				}
			}

			for key := range values {
				values[key] = nil
			}
			before := s.revision
			if done := s.rewrite(t, values); done.Tally[online.ActionDelete].Count != int64(len(values)) || s.revision-before != int64(len(values)-1) || done.First <= before {
				t.Fatalf("seed %d: the deletes end at revision %d with %+v", seed, s.revision, done)
			}
			for _, pair := range needs {
				isContainer := strings.Contains(pair[0], "/namespaces/") || strings.Contains(pair[0], "definitions/")
				if isContainer != (s.written(pair[0]).revision > s.written(pair[1]).revision) {
					t.Fatalf("seed %d: %s and %s are deleted in the wrong order", seed, pair[0], pair[1])
				}
			}
		})
	}
}

func TestControllersGetNoTimeAndTheCollectorDoes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s, deployment, set := newStore(1), object("Deployment", "a", "d"), object("StatefulSet", "a", "s")
		replicas, claim := object("ReplicaSet", "a", "r", deployment), object("Volumeclaim", "a", "c")
		pod, ownPod := object("Pod", "a", "p", replicas), object("Pod", "a", "s-0", set)
		cycle := object("Loop", "a", "x", object("Loop", "a", "y"))
		done := s.rewrite(t, valuesOf(deployment, set, replicas, claim, pod, ownPod, cycle, object("Loop", "a", "y", cycle)))
		between := func(a, b kube.Object) time.Duration { return s.written(keyOf(b)).at.Sub(s.written(keyOf(a)).at) }
		if done.Revisions != 8 || between(claim, set) < 0 || between(deployment, replicas) > 5*time.Millisecond || between(replicas, pod) < 100*time.Millisecond {
			t.Errorf("%d revisions, in the order %v", done.Revisions, s.writes)
		}
	})
}

func TestOriginalsReplaceOnlyTheStandInsOfControllers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s, namespace, set := newStore(1), object("Namespace", "", "a"), object("StatefulSet", "a", "s")
		account, pod := object("ServiceAccount", "a", "default"), object("Pod", "a", "s-0", set)
		byHand, elsewhere := object("ConfigMap", "a", "c"), object("ConfigMap", "b", "c")
		made := 0
		remake := func(o kube.Object) {
			made++
			o.UID = fmt.Sprint("new-", made)
			s.put(keyOf(o), kubevalue.Protobuf(o, ""))
		}
		s.controller = func(w write) {
			switch {
			case w.key == keyOf(namespace):
				remake(account)
				remake(byHand)
				remake(elsewhere)
			case w.key == keyOf(account) && w.value == nil: // It wins every race.
				remake(account)
			case w.key == keyOf(set):
				remake(pod)
			}
		}
		// The ConfigMap of the other namespace waits for no namespace, but for those that own nothing.
		values := valuesOf(namespace, set, account, pod, byHand, elsewhere, object("Pod", "b", "p", elsewhere))
		done := s.rewrite(t, values)
		for key, value := range values {
			if wantOriginal := key != keyOf(byHand) && key != keyOf(elsewhere); bytes.Equal(s.keys[key].Value, value) != wantOriginal {
				t.Errorf("%s has %q", key, s.keys[key].Value)
			}
		}
		if done.Tally[online.Conflict].Count != 2 || done.StandIns != 2 || s.keys[keyOf(pod)].CreateRevision != s.keys[keyOf(pod)].ModRevision {
			t.Errorf("the result is %+v, and the Pod %v", done, s.keys[keyOf(pod)])
		}
	})
}

// In both cases the plan of the ServiceAccount lacks its namespace.
func TestAStandInGivesWayWhateverWriteHasCausedIt(t *testing.T) {
	for _, cause := range []string{"the delete of another stand-in", "an earlier plan"} {
		bubble.Test(t, func(t *testing.T) {
			const plainKey = "/plain"
			s, account := newStore(1), object("ServiceAccount", "a", "default")
			standIn, values := account, valuesOf(account)
			remake := func() {
				standIn.UID += "-new"
				s.put(keyOf(account), kubevalue.Protobuf(standIn, ""))
			}
			w := s.newRewriter()
			if cause == "an earlier plan" {
				s.rewriteWith(t, w, valuesOf(object("Namespace", "", "a")))
				values[plainKey] = []byte("x") // It is written before all objects, which gives the controller its turn.
			} else {
				remake()
			}
			s.controller = func(w write) {
				if w.key == plainKey || w.key == keyOf(account) && w.value == nil {
					remake()
				}
			}
			done := s.rewriteWith(t, w, values)
			if got := s.keys[keyOf(account)].GetValue(); !bytes.Equal(got, values[keyOf(account)]) || done.Tally[online.Conflict].Count > 0 {
				t.Errorf("after %s, the key has %q, and the result is %+v", cause, got, done)
			}
		})
	}
}

func TestAStandInThatWinsEveryRaceLeavesNoDependents(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s, deployment := newStore(1), object("Deployment", "a", "d")
		set := object("ReplicaSet", "a", "r", deployment)
		other, standIn, pods := object("Pod", "a", "other"), set, []string(nil)
		s.put(keyOf(other), kubevalue.Protobuf(other, ""))
		s.controller = func(w write) {
			if w.key != keyOf(deployment) && (w.key != keyOf(set) || w.value != nil) {
				return
			}
			for _, key := range pods { // The garbage collector has seen their owner's delete.
				s.put(key, nil)
			}
			standIn.UID, pods = standIn.UID+"-new", nil
			s.put(keyOf(set), kubevalue.Protobuf(standIn, ""))
			for i := range 600 {
				pod := object("Pod", "a", fmt.Sprint(standIn.UID, i), standIn)
				s.put(keyOf(pod), kubevalue.Protobuf(pod, ""))
				pods = append(pods, keyOf(pod))
			}
		}
		values := valuesOf(deployment, set, object("Pod", "a", "p", set))
		s.afterRead = func() { // The status of each new object keeps changing.
			for _, key := range append(pods, keyOf(set)) {
				if kv := s.keys[key]; kv != nil && !bytes.Equal(kv.Value, values[key]) {
					s.put(key, kv.Value)
				}
			}
		}
		done := s.rewrite(t, values)
		maps.Copy(values, valuesOf(other))
		if !maps.EqualFunc(s.keys, values, func(kv *mvccpb.KeyValue, value []byte) bool { return bytes.Equal(kv.Value, value) }) {
			t.Errorf("%d keys are left, and the ReplicaSet is %q", len(s.keys), s.keys[keyOf(set)].GetValue())
		}
		if done.Tally[online.ActionCreate].Count != 3 || done.Tally.Writes() != 3 {
			t.Errorf("the result is %+v", done)
		}
	})
}

// Kubernetes reclaims a volume whose claim it does not find.
func TestVolumesFollowTheirClaims(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s, set, volume := newStore(1), object("StatefulSet", "a", "s"), object("PersistentVolume", "", "v")
		claim := object("PersistentVolumeClaim", "a", "c", set)
		s.rewrite(t, valuesOf(object("Namespace", "", "a"), set, claim, volume))
		if s.written(keyOf(volume)).revision < s.written(keyOf(claim)).revision {
			t.Errorf("the writes are %v", s.writes)
		}
	})
}

func TestAnObjectWithAnotherUIDIsDeletedFirst(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s, old := newStore(1), object("Deployment", "a", "d")
		recreated := old
		recreated.UID = "another"
		s.put(keyOf(old), kubevalue.Protobuf(recreated, ""))
		done := s.rewrite(t, valuesOf(old))
		if len(s.writes) != 2 || s.writes[0].value != nil || done.Tally[online.ActionChange].Count != 1 || done.Tally.Writes() != 1 {
			t.Errorf("%v gives %+v", s.writes, done)
		}
	})
}
