package bulk

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/backup/records"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// rig is a node, and a connection to it whose calls a test can intercept.
type rig struct {
	grpc.ClientConnInterface
	t      *testing.T
	client *clientv3.Client
	// mu lets one intercepted call run at a time.
	mu sync.Mutex
	// onWrite and onRange, unless nil, replace such a call, which they may make with send.
	onWrite, onRange func(send func() error) error
}

func newRig(t *testing.T, opt testcluster.Options) *rig {
	t.Parallel()
	opt.FS = vfs.NewMem()
	client := testcluster.Start(t, opt).Client()
	return &rig{ClientConnInterface: client.ActiveConnection(), t: t, client: client}
}

func (r *rig) Invoke(ctx context.Context, method string, request, response any, opts ...grpc.CallOption) error {
	send := func() error { return r.ClientConnInterface.Invoke(ctx, method, request, response, opts...) }
	intercept := r.onRange
	if _, isWrite := request.([]byte); isWrite {
		intercept = r.onWrite
	}
	if intercept == nil {
		return send()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return intercept(send)
}

func (r *rig) cluster() Cluster {
	return Cluster{Conn: r, Timeout: time.Minute, RetryFor: time.Minute, Waiting: func(error) {}}
}

func (r *rig) space() scratch.Space { return scratch.Space{Dir: r.t.TempDir()} }

func (r *rig) check(_ any, err error) {
	r.t.Helper()
	if err != nil {
		r.t.Error(err)
	}
}

func (r *rig) put(key, value string, opts ...clientv3.OpOption) {
	r.check(r.client.Put(r.t.Context(), key, value, opts...))
}

// data is keys and their values.
type data map[string]string

func keyOf(i int) string { return fmt.Sprintf("/k/%06d", i) }

func numbered(n, valueBytes int) data {
	d := data{}
	for i := range n {
		d[keyOf(i)] = fmt.Sprintf("%0*d", valueBytes, i)
	}
	return d
}

func (d data) lines() (file []byte) {
	for _, key := range slices.Sorted(maps.Keys(d)) {
		file = records.AppendLine(file, []byte(key), []byte(d[key]))
	}
	return file
}

func scanOf(file []byte) Scan {
	return func(visit func(records.Record) error) error { return records.JSONLines(bytes.NewReader(file), visit) }
}

func (r *rig) prepare(d data) *Import {
	r.t.Helper()
	source, err := NewSource(r.t.Context(), scanOf(d.lines()), true, r.space())
	if err != nil {
		r.t.Fatal(err)
	}
	load, err := NewImport(r.t.Context(), r.cluster(), source)
	if err != nil {
		r.t.Fatal(err)
	}
	return load
}

// load imports keys, and returns the counts as "written unchanged kept".
func (r *rig) load(d data, existing online.Existing) string {
	r.t.Helper()
	return r.write(r.prepare(d), existing)
}

func (r *rig) write(load *Import, existing online.Existing) string {
	r.t.Helper()
	done, err := load.Write(r.t.Context(), existing, func(float64) {})
	if err != nil || done.Ambiguous != 0 {
		r.t.Fatalf("%+v, %v", done, err)
	}
	return fmt.Sprint(done.Written, done.Unchanged, done.Kept)
}

// stored returns all keys, and the highest version of any.
func (r *rig) stored(opts ...clientv3.OpOption) (_ data, version int64) {
	r.t.Helper()
	all, err := r.client.Get(r.t.Context(), "/", append(opts, clientv3.WithPrefix())...)
	if err != nil {
		r.t.Fatal(err)
	}
	d := data{}
	for _, kv := range all.Kvs {
		d[string(kv.Key)], version = string(kv.Value), max(version, kv.Version)
	}
	return d, version
}

func (r *rig) wantStored(want data) {
	r.t.Helper()
	got, _ := r.stored()
	wantLines(r.t, got.lines(), want.lines())
}

func wantLines(t *testing.T, got, want []byte) {
	t.Helper()
	g, w := strings.SplitAfter(string(got), "\n"), strings.SplitAfter(string(want), "\n")
	for i := range min(len(g), len(w)) {
		if g[i] != w[i] {
			t.Fatalf("line %d of %d is %.200q, want %.200q of %d", i+1, len(g), g[i], w[i], len(w))
		}
	}
}

func wantEqual[T comparable](t *testing.T, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("got %v, want %v", got, want)
	}
}
