package kubeobject

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/internal/kube"
	"github.com/hawser-kv/hawser/internal/tenancy"
)

// maxNotes bounds the notes of one check. A further note counts the rest.
const maxNotes = 20

// Reader is the part of a KV client that reads.
type Reader interface {
	Range(context.Context, *pb.RangeRequest, ...grpc.CallOption) (*pb.RangeResponse, error)
}

// Outside collects what the objects of an undo refer to. Its paths are keys without the root.
type Outside struct {
	root string
	// written has the paths that the undo writes. What they have now does not matter.
	written   map[string]bool
	claims    claims
	services  services
	snapshots snapshots
}

// NewOutside returns an Outside for the API server whose keys start with root, such as "/registry/".
func NewOutside(root string) *Outside {
	return &Outside{
		root: root, written: map[string]bool{},
		claims:    claims{byVolume: map[string][]claim{}},
		services:  services{allocations: map[string]bool{}},
		snapshots: snapshots{contents: map[string]string{}},
	}
}

// Add takes an object that the undo will write. It keeps neither slice.
func (o *Outside) Add(key, value []byte) {
	path, underRoot := strings.CutPrefix(string(key), o.root)
	if !underRoot {
		return
	}
	object, ok := kube.Recognize(value)
	if !ok {
		return
	}
	if object.Namespace == "" {
		o.written[path] = true // Nothing looks for the objects of a namespace.
	}
	if name, isClaim := strings.CutPrefix(path, claimsFolder); isClaim {
		o.claims.add(name, value)
	} else if name, isService := strings.CutPrefix(path, servicesFolder); isService {
		o.services.add(name, value)
	} else if name, isSnapshot := strings.CutPrefix(path, snapshotsFolder); isSnapshot {
		o.snapshots.add(name, value)
	}
}

// Notes compares the added objects with the present keys, and returns a sentence for each problem. Call it before the
// undo writes. What is encrypted or may not be read gets a note. Any other failure of kv is an error, and only ctx and
// kv limit how long a request takes.
func (o *Outside) Notes(ctx context.Context, kv Reader) ([]string, error) {
	var notes []string
	for _, check := range []struct {
		subject string
		run     func(context.Context, present, *findings) error
	}{
		{"the volumes of claims", o.claims.check},
		{"the addresses and node ports of Services", o.services.checkAddresses},
		{"load balancers", o.services.checkBalancers},
		{"the contents of volume snapshots", o.snapshots.check},
	} {
		var found findings
		err := check.run(ctx, present{kv, o.root, o.written}, &found)
		notes = append(notes, found.notes...)
		if found.more > 0 {
			notes = append(notes, fmt.Sprintf("There are %d more such notes about %s.", found.more, check.subject))
		}
		switch {
		case IsDenied(err):
			notes = append(notes, fmt.Sprintf("Could not check %s: permission denied.", check.subject))
		case err != nil:
			return nil, fmt.Errorf("checking %s: %w", check.subject, err)
		case found.unreadable > 0:
			notes = append(notes, fmt.Sprintf("Could not fully check %s: some objects are encrypted or malformed.", check.subject))
		}
	}
	return notes, nil
}

// IsDenied reports whether a read has failed because the user may not make it.
func IsDenied(err error) bool { return errors.Is(rpctypes.Error(err), rpctypes.ErrPermissionDenied) }

// findings are the results of one check.
type findings struct {
	notes []string
	// more counts the notes beyond maxNotes, and unreadable the objects that could not be decoded.
	more, unreadable int
}

func (f *findings) add(format string, args ...any) {
	if len(f.notes) == maxNotes {
		f.more++
		return
	}
	f.notes = append(f.notes, fmt.Sprintf(format, args...))
}

// metadata is what the checks need of any object.
type metadata struct {
	UID               string
	DeletionTimestamp string
}

// decode fills a struct with an object's fields, and reports whether it could.
func decode(value []byte, into any) bool {
	object, ok := kube.Recognize(value)
	if !ok || object.Encrypted {
		return false
	}
	tree, err := Decode(value, object)
	if err != nil {
		return false
	}
	text, err := json.Marshal(tree)
	return err == nil && json.Unmarshal(text, into) == nil
}

// present reads the keys as they are before the undo.
type present struct {
	kv      Reader
	root    string
	written map[string]bool
}

// get returns nil if a path has no value.
func (p present) get(ctx context.Context, path string) ([]byte, error) {
	response, err := p.kv.Range(ctx, &pb.RangeRequest{Key: []byte(p.root + path)})
	if err != nil || len(response.Kvs) == 0 {
		return nil, err
	}
	return response.Kvs[0].Value, nil
}

// each visits the values in a folder, a page at a time, with their paths below it.
func (p present) each(ctx context.Context, folder string, visit func(name string, value []byte)) error {
	_, err := p.find(ctx, folder, func(kv *mvccpb.KeyValue) bool {
		visit(strings.TrimPrefix(string(kv.Key), p.root+folder), kv.Value)
		return false
	})
	return err
}

// find reads a folder up to the first key that is wanted, and reports whether there is one.
func (p present) find(ctx context.Context, folder string, wanted func(*mvccpb.KeyValue) bool) (bool, error) {
	prefix := p.root + folder
	_, err := tenancy.NewListing([]byte(prefix), func(from []byte, limit int64) (*pb.RangeResponse, error) {
		return p.kv.Range(ctx, &pb.RangeRequest{Key: from, RangeEnd: []byte(clientv3.GetPrefixRangeEnd(prefix)), Limit: limit})
	}).Seek(nil, func(kv *mvccpb.KeyValue) error {
		if wanted(kv) {
			return io.EOF
		}
		return nil
	})
	if errors.Is(err, io.EOF) {
		return true, nil
	}
	return false, err
}
