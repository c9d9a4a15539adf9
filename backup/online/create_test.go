package online

import (
	"context"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/memstore"
)

func TestDamageDoesNotTurnEncryptionOff(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	key, err := age.GenerateX25519Identity()
	check(err)
	recipients, err := archive.ParseRecipients(key.Recipient().String())
	check(err)
	bucket := memstore.New(time.Now)
	dir, err := archive.Location{Store: bucket.Store(nil), Recipients: recipients}.Lock()
	check(err)
	w, err := dir.NewWriter()
	check(err)
	full, err := w.Commit(nil, archive.Summary{Revision: 1}, archive.State{})
	check(err)
	_, err = dir.NewIncrement(full).Commit(full, archive.Summary{Revision: 2}, archive.State{})
	check(err)
	check(dir.Close())
	bucket.Set(full.File.Name(), []byte("truncated"))

	create := func(opts Options) error {
		server := &fixedServer{response: &adminpb.BackupResponse{Header: &adminpb.BackupHeader{Revision: 2}}}
		opts.Dial = func(context.Context) (Cluster, error) { return Cluster{Conn: server, Timeout: time.Minute}, nil }
		opts.Open = func(context.Context, string) (archive.Store, error) { return bucket.Store(nil), nil }
		opts.Interval, opts.Observer = time.Hour, unobserved{}
		return Create(t.Context(), "s3://bucket", opts)
	}
	for _, opts := range []Options{{}, {Full: true}} {
		if err := create(opts); !risk.Needs(err, risk.AllowPlaintext) || len(bucket.Names()) != 2 {
			t.Errorf("without recipients: %v, and the files are %q", err, bucket.Names())
		}
	}
	check(create(Options{Recipients: recipients}))
	check(create(Options{Consent: Consent{AllowPlaintext: true}}))
}

func TestSameLocation(t *testing.T) {
	dir := t.TempDir()
	for _, c := range []struct {
		a, b string
		same bool
	}{
		{"s3://bucket/a", "s3://bucket/a/", true}, {"s3://bucket/a", "s3://bucket/ab", false}, {"s3://bucket/a", "s3://other/a", false},
		{dir, dir + "/.", true}, {dir, t.TempDir(), false}, {dir, "s3://bucket", false}, {dir + "/missing", dir, false},
	} {
		if sameLocation(c.a, c.b) != c.same {
			t.Errorf("%s and %s: want %v", c.a, c.b, c.same)
		}
	}
}
