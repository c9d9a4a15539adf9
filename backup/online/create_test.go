package online

import (
	"errors"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/backup/archive/memstore"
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
	full, err := dir.NewWriter().Commit(nil, archive.Summary{Revision: 1}, archive.State{})
	check(err)
	_, err = dir.NewIncrement(full).Commit(full, archive.Summary{Revision: 2}, archive.State{})
	check(err)
	check(dir.Close())
	bucket.Set(full.File.Name(), []byte("truncated"))

	dir, err = archive.Location{Store: bucket.Store(nil)}.Lock()
	check(err)
	if err := (&job{dir: dir}).addChanges(t.Context()); !errors.Is(err, ErrRecipientsNeeded) {
		t.Errorf("without recipients: %v", err)
	}
	for _, opts := range []Options{{Full: true}, {Recipients: recipients}} {
		if err := (&job{Options: opts, dir: dir}).addChanges(t.Context()); BreakOf(err) != Damaged {
			t.Errorf("with --full or recipients: %v", err)
		}
	}
}
