package archive

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"slices"
)

// maxBackupNumber fills the digits that an ID has for it.
const maxBackupNumber = 999_999

// ErrBusy means that another process writes to the location.
var ErrBusy = errors.New("another process is writing a backup to this location; wait for it, or use another location")

// Dir is a location that is locked for writing.
type Dir struct {
	location *Location
	Session
}

// Lock locks the location and removes the remains of interrupted writers. Errors: ErrBusy.
func (l Location) Lock() (*Dir, error) {
	session, err := l.Store.Lock()
	if err != nil {
		return nil, err
	}
	return &Dir{location: &l, Session: session}, nil
}

// Head returns the end of the newest backup. If that is ambiguous it takes the candidate with the
// highest ID, so that a backup which was started because of the ambiguity is continued. It checks
// the summaries and states of the files, but does not read their versions, and decrypts nothing.
// Errors: ErrNotCovered if there is no backup, ErrDamaged.
func (d *Dir) Head() (*Head, error) {
	_, leading, err := d.location.survey()
	if err != nil {
		return nil, err
	}
	b := slices.MaxFunc(leading, func(a, b *Backup) int { return cmp.Compare(a.ID, b.ID) })
	if err := b.complete(); err != nil || b.Problem != nil {
		return nil, cmp.Or(err, b.Problem)
	}
	var state State
	for _, f := range b.Files {
		if err := f.applyPublicState(&state); err != nil {
			return nil, err
		}
	}
	return &Head{File: b.Last(), State: state, Started: b.Files[0].Time, Marks: b.Files[0].Marks}, nil
}

// Encrypts reports whether new files are encrypted.
func (d *Dir) Encrypts() bool { return !d.location.Recipients.Empty() }

// EncryptTo sets the recipients of new files. No Writer may be unfinished.
func (d *Dir) EncryptTo(r Recipients) { d.location.Recipients = r }

// Holds reports whether the first and the last file of a backup still exist. During an outage it
// assumes so.
func (d *Dir) Holds(h *Head) bool {
	for _, name := range []string{fileName(h.File.Backup, 0), h.File.Name()} {
		r, err := d.location.Store.Open(name, 0, 1)
		if err != nil {
			return errors.Is(err, ErrUnavailable)
		}
		_ = r.Close()
	}
	return true
}

// SameRecipients reports whether a backup is encrypted as new files are. Only then can it be
// continued.
func (d *Dir) SameRecipients(h *Head) bool {
	return bytes.Equal(h.File.Recipients, d.location.Recipients.digest)
}

func (d *Dir) newID() (string, error) {
	backups, _, err := d.location.scan()
	if err != nil && !errors.Is(err, ErrNotCovered) {
		return "", err
	}
	number := 0
	if len(backups) > 0 {
		number = backups[len(backups)-1].number
	}
	if number == maxBackupNumber {
		return "", fmt.Errorf("%s has no backup numbers left; use another directory", d.location.Store)
	}
	var random [4]byte
	_, err = io.ReadFull(cmp.Or(d.location.Random, rand.Reader), random[:])
	return fmt.Sprintf("%06d-%x", number+1, random), err
}
