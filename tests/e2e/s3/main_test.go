// Package s3 tests backups in an object store: SeaweedFS under `make s3`, and otherwise an imitation.
package s3

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	sdk "github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/s3"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/s3server"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

func TestMain(m *testing.M) {
	if err := os.Setenv("AWS_EC2_METADATA_DISABLED", "true"); err != nil {
		panic(err)
	}
	defer compat.RemoveHawserBinary()
	m.Run()
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func must[T any](value T, err error) func(testing.TB) T {
	return func(t testing.TB) T {
		t.Helper()
		check(t, err)
		return value
	}
}

func wantError(t testing.TB, err, kind error, text string) {
	t.Helper()
	if err == nil || kind != nil && !errors.Is(err, kind) || !strings.Contains(err.Error(), text) || strings.Contains(err.Error(), s3server.SecretKey) {
		t.Fatalf("got %v, want %v with %q", err, kind, text)
	}
}

// place is one prefix of a server, for one test.
type place struct {
	*testing.T
	server *s3server.Server
	prefix string
	url    string
	// raw is another user of the bucket.
	raw *sdk.Client
}

// runAll runs tests one after another on one server. They share the environment of the process.
func runAll(t *testing.T, server *s3server.Server, tests map[string]func(place)) {
	server.Setenv(t)
	raw := sdk.New(sdk.Options{
		BaseEndpoint: &server.Endpoint, UsePathStyle: true, Region: "us-east-1", Retryer: aws.NopRetryer{},
		Credentials: credentials.NewStaticCredentialsProvider(s3server.AccessKey, s3server.SecretKey, ""),
	})
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			t.Cleanup(func() { server.SetDown(false) })
			prefix := "a+b é/" + name // Both signatures and listings must escape it.
			test(place{t, server, prefix + "/", server.URL(prefix), raw})
		})
	}
}

func (p place) location() archive.Location {
	return archive.Location{Store: must(new(s3.Opener).Open(p.Context(), p.url))(p)}
}

func (p place) lock() *archive.Dir {
	p.Helper()
	d := must(p.location().Lock())(p)
	p.Cleanup(func() { _ = d.Close() }) // Some tests take the lock away.
	return d
}

var bucket = new(s3server.Bucket)

func (p place) get(name string) []byte {
	body := must(p.raw.GetObject(p.Context(), &sdk.GetObjectInput{Bucket: bucket, Key: new(p.prefix + name)}))(p).Body
	defer body.Close()
	return must(io.ReadAll(body))(p)
}

func (p place) put(name string, content []byte) {
	must(p.raw.PutObject(p.Context(), &sdk.PutObjectInput{Bucket: bucket, Key: new(p.prefix + name), Body: bytes.NewReader(content)}))(p)
}

func (p place) remove(name string) {
	must(p.raw.DeleteObject(p.Context(), &sdk.DeleteObjectInput{Bucket: bucket, Key: new(p.prefix + name)}))(p)
}

func (p place) unfinishedUploads() int {
	return len(must(p.raw.ListMultipartUploads(p.Context(), &sdk.ListMultipartUploadsInput{Bucket: bucket, Prefix: &p.prefix}))(p).Uploads)
}

// largeFile values of a megabyte make a file of three parts.
var megabyte = testcluster.Incompressible(1 << 20)

const largeFile = 17

func newWriter(d *archive.Dir, parent *archive.Head) (*archive.Writer, error) {
	if parent == nil {
		return d.NewWriter()
	}
	return d.NewIncrement(parent), nil
}

// fill adds a small version and some large ones.
func fill(w *archive.Writer, revision int64, megabytes int) error {
	for i := range megabytes + 1 {
		v := &mvcc.Version{Place: mvcc.Place{Revision: revision, Sub: uint32(i)}, Number: 1, CreateRevision: revision, Key: fmt.Appendf(nil, "%d/%d", revision, i)}
		if i > 0 {
			v.Value = megabyte
		}
		if err := w.Add(v); err != nil {
			return err
		}
	}
	return nil
}

func commit(w *archive.Writer, parent *archive.Head, revision int64) (*archive.Head, error) {
	return w.Commit(parent, archive.Summary{Lineage: "one", ClusterID: 1, Revision: revision, Time: time.Unix(revision, 0)}, archive.State{})
}

// write adds a file that ends with a revision.
func write(d *archive.Dir, parent *archive.Head, revision int64, megabytes int) (*archive.Head, error) {
	w, err := newWriter(d, parent)
	if err != nil {
		return nil, err
	}
	defer w.Discard()
	if err := fill(w, revision, megabytes); err != nil {
		return nil, err
	}
	return commit(w, parent, revision)
}

// restore reads and counts the versions of the newest point.
func (p place) restore() (versions int, _ error) {
	catalog, err := p.location().List()
	if err != nil {
		return 0, err
	}
	point, err := catalog.Find(archive.Selector{})
	if err != nil {
		return 0, err
	}
	err = point.Versions(func(int) error { return nil }, func(*mvcc.Version) error { versions++; return nil })
	return versions, err
}

func (p place) wantVersions(want int) {
	p.Helper()
	if got, err := p.restore(); got != want || err != nil {
		p.Fatalf("restored %d versions, want %d: %v", got, want, err)
	}
}
