package past

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/internal/kube"
	"github.com/hawser-kv/hawser/internal/kubeobject"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// apiServer is what a plan knows of one API server's objects.
type apiServer struct {
	// root is empty for the objects whose keys do not show it. Nothing can be checked for those.
	root        kube.Root
	definitions *kubeobject.Definitions
	screen      *kubeobject.Screen
	outside     *kubeobject.Outside
	// global has the UIDs of the objects without a namespace that come back.
	global map[string]bool
}

func (a *apiServer) addressOf(key []byte) kube.Address {
	if a.root == "" {
		return kube.Address{}
	}
	return a.root.AddressOf(key)
}

// serverOf returns the API server whose object a value is, or nil for a plain key. Other programs store JSON that looks
// the same, so that counts only at an object's key, under a root that is known or has Kubernetes' own namespace.
func (u *Undo) serverOf(ctx context.Context, key, value []byte) (*apiServer, error) {
	o, isObject := kube.Recognize(value)
	if !isObject {
		return nil, nil
	}
	known := kube.DefaultRoot
	if namespace, selected := u.s.cfg.Keys.only().(Namespace); selected {
		known = namespace.Root
	}
	root, _ := kube.RootOf(key, &o)
	if root == "" && bytes.HasPrefix(key, []byte(known)) {
		root = known
	}
	// An encrypted value does not say which part of its key is the root.
	for end := 1; o.Encrypted && root == "" && end < len(key); end++ {
		if key[end-1] != '/' {
			continue
		}
		if served, err := u.isServed(ctx, kube.Root(key[:end])); err != nil {
			return nil, err
		} else if served {
			root = kube.Root(key[:end])
		}
	}
	if bytes.HasPrefix(value, []byte("{")) && root != known {
		if served, err := u.isServed(ctx, root); !served {
			return nil, err
		}
	}
	if u.servers[root] == nil {
		definitions := kubeobject.NewDefinitions(u.s, root)
		screen := kubeobject.NewScreen(definitions, u.opts.AllowEncryptedObjects)
		u.servers[root] = &apiServer{root, definitions, screen, kubeobject.NewOutside(string(root)), map[string]bool{}}
	}
	return u.servers[root], nil
}

// isServed reports whether an API server may use a root: it has the namespace kube-system, or had it at To.
func (u *Undo) isServed(ctx context.Context, root kube.Root) (bool, error) {
	served, known := u.served[root]
	if known || root == "" {
		return served, nil
	}
	for _, revision := range []int64{0, max(u.opts.To, u.s.cluster.OldestState)} {
		found, err := u.s.Range(ctx, &pb.RangeRequest{Key: root.Namespace("kube-system"), Revision: revision, CountOnly: true})
		if err != nil && !kubeobject.IsDenied(err) {
			return false, err
		}
		served = served || err != nil || found.Count > 0
	}
	u.served[root] = served
	return served, nil
}

// Range implements kubeobject.Reader, with the source's timeout and retries.
func (s *Source) Range(ctx context.Context, r *pb.RangeRequest, _ ...grpc.CallOption) (*pb.RangeResponse, error) {
	return call(ctx, s, pb.NewKVClient(s.cfg.Conn).Range, r)
}

// hold sets aside a step that writes a whole earlier version of an object, until all such steps are known.
// written is the revision of the undo's target, and present the value that the step replaces.
func (m *merge) hold(server *apiServer, step online.Step, written int64, present []byte) error {
	if server.root == "" {
		return m.Add(step, present)
	}
	server.screen.Add(step.Key, step.Value, written)
	var row []byte
	for _, n := range [heldNumbers]int64{int64(step.Action), step.Lease, step.Seen, int64(len(server.root)), int64(len(present))} {
		row = binary.BigEndian.AppendUint64(row, uint64(n))
	}
	return m.held.Add(step.Key, slices.Concat(row, present, step.Value))
}

// heldNumbers begin the row of a held step: its action, lease and seen revision, and the lengths of its root and of
// the present value. That value and the step's follow.
const heldNumbers = 5

// obstacle is why some objects cannot come back.
type obstacle struct {
	reason string
	count  int
	// first is the key of one of the objects.
	first string
}

// addHeld adds the held steps to the plan. It leaves out those that their screen rejects, and says why.
func (m *merge) addHeld(ctx context.Context) error {
	var obstacles []*obstacle
	byReason := map[string]*obstacle{}
	err := m.held.Each(func(key, row []byte) error {
		number := func(i int) int64 { return int64(binary.BigEndian.Uint64(row[8*i:])) }
		values, server := row[8*heldNumbers:], m.servers[kube.Root(key[:number(3)])]
		step := online.Step{Action: online.Action(number(0)), Key: key, Lease: number(1), Seen: number(2), Value: values[number(4):]}
		reason, err := server.screen.Obstacle(ctx, key)
		if err != nil {
			return fmt.Errorf("checking whether %.200q can come back: %w", key, err)
		} else if reason == "" {
			return m.addScreened(server, step, values[:number(4)])
		}
		if byReason[reason] == nil {
			byReason[reason] = &obstacle{reason: reason, first: adminpb.KeyText(key)}
			obstacles = append(obstacles, byReason[reason])
		}
		byReason[reason].count++
		return m.Add(online.Step{Action: online.Unusable, Key: key}, nil)
	})
	if !m.opts.NamesAll {
		obstacles = obstacles[:min(len(obstacles), maxListed)]
	}
	for _, o := range obstacles {
		m.Obstacles = append(m.Obstacles, fmt.Sprintf("Some objects (%d), such as %s, cannot come back. %s", o.count, o.first, o.reason))
	}
	return err
}

// addScreened adds the step of an object that can come back.
func (m *merge) addScreened(server *apiServer, step online.Step, present []byte) error {
	if o, _ := kube.Recognize(step.Value); o.UID != "" && o.Namespace == "" {
		server.global[o.UID] = true
	}
	server.outside.Add(step.Key, step.Value)
	m.repair.add(step.Key, present)
	return m.Add(step, present)
}
