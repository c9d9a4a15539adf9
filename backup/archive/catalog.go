package archive

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hawser-kv/hawser/mvcc"
)

// Backup is a full backup and its increments.
type Backup struct {
	ID string
	// Files are those before the first that is missing or damaged, in order.
	Files []*File
	// Problem describes that file. It is nil if there is none.
	Problem error

	location *Location
	// objects are all files that have the backup's ID, sorted by name.
	objects []Object
	// outlined is set while Files has only the first and the last file, or none; see Location.Find.
	outlined bool
	// number is that in the ID. It does not show the age: it restarts in each directory, and a bucket may hold the
	// files of several.
	number int
	// first and last are the outermost files that can be read, also beyond a gap. They are nil
	// if there is none.
	first, last *File
	// unread is why a file that may be intact was passed over. The backup may then end later than last.
	unread error
	// merged is true if the location shows that a number was given out twice, in several directories.
	merged bool
}

// Last returns the last of Files, which must not be empty.
func (b *Backup) Last() *File { return b.Files[len(b.Files)-1] }

// FirstRevision returns the oldest revision at which all keys can be restored. Files must not be empty.
func (b *Backup) FirstRevision() int64 { return max(b.Files[0].Compacted, 1) }

// Verify reads all files. If one is damaged, it cuts Files before it and sets Problem. checkAuth is
// given each state with new users. progress is as for Point.Versions.
func (b *Backup) Verify(progress func(bytes int) error, checkAuth func(State) error) error {
	var state State
	for i, f := range b.Files {
		old := state.Auth
		err := f.applyState(&state)
		if err == nil && (i == 0 || !bytes.Equal(old, state.Auth)) {
			err = checkAuth(state)
		}
		if err == nil {
			err = f.readVersions(progress, func(*mvcc.Version) error { return nil })
		}
		if errors.Is(err, ErrDamaged) {
			b.Files, b.Problem = b.Files[:i], err
			break
		} else if err != nil {
			return err
		}
	}
	return nil
}

// Catalog is the content of a backup directory.
type Catalog struct {
	// Backups are ordered from the oldest to the newest, as far as their content shows; see Newest.
	// There is at least one.
	Backups []*Backup
	// Strays are the files that have the suffix of a backup file, but not the name of one.
	Strays []string

	// now is when the directory was read.
	now time.Time
}

// List reads the summaries of all files. Errors: ErrNotCovered if there is no backup.
func (l Location) List() (*Catalog, error) {
	c, _, err := l.survey()
	if err != nil {
		return nil, err
	}
	for _, b := range c.Backups {
		if err := b.complete(); err != nil {
			return nil, err
		}
	}
	return c, nil
}

// Newest returns the newest backup, or a damaged one that may be the newest. Errors: ErrAmbiguous
// if the content leaves that open, or if several clusters have written to the location.
func (c *Catalog) Newest() (*Backup, error) { return newest(c.Backups) }

// scan returns the location's backups by ID, and reads no file. Errors: ErrNotCovered if there is none.
func (l *Location) scan() (backups []*Backup, strays []string, _ error) {
	objects, err := l.Store.List("")
	if err != nil {
		return nil, nil, err
	}
	for _, o := range objects {
		switch m, last := namePattern.FindStringSubmatch(o.Name), len(backups)-1; {
		case m != nil && last >= 0 && backups[last].ID == m[1]:
			backups[last].objects = append(backups[last].objects, o)
		case m != nil:
			backups = append(backups, &Backup{ID: m[1], location: l, objects: []Object{o}, outlined: true, number: numberOf(m[1])})
		case strings.HasSuffix(o.Name, suffix) && !strings.HasPrefix(o.Name, "."):
			strays = append(strays, o.Name)
		}
	}
	if len(backups) == 0 && len(strays) > 0 {
		return nil, nil, fmt.Errorf("%w in %s: %q does not have the name of a backup file; rename or remove it", ErrNotCovered, l.Store, strays[0])
	} else if len(backups) == 0 {
		return nil, nil, fmt.Errorf("%w in %s; give a location that 'hawser backup create' wrote", ErrEmpty, l.Store)
	}
	return backups, strays, nil
}

// readWindow files are read before the first of them is checked.
const readWindow = 64

// complete replaces an outline by the summaries of all files. After an error the outline stays.
func (b *Backup) complete() error {
	if !b.outlined {
		return nil
	}
	files, err := b.readChain()
	if err != nil && !errors.Is(err, ErrDamaged) {
		return err
	}
	b.Files, b.Problem, b.outlined = files, err, false
	return nil
}

// readChain returns the files before the first that cannot be read or does not follow, and that one's error.
func (b *Backup) readChain() (chain []*File, _ error) {
	files, errs := make([]*File, readWindow), make([]error, readWindow)
	for objects := range slices.Chunk(b.objects, readWindow) {
		b.location.Store.Each(len(objects), func(i int) { files[i], errs[i] = b.location.readSummary(objects[i]) })
		for i, o := range objects {
			switch f, sequence := files[i], len(chain); {
			case o.Name != fileName(b.ID, sequence):
				return chain, damaged(fileName(b.ID, sequence), "is missing; if the directory is being synced, wait until that has finished")
			case errs[i] != nil:
				return chain, errs[i]
			case f.Name() != o.Name || sequence > 0 && !f.follows(chain[sequence-1]):
				return chain, f.damaged("belongs to another backup, or does not follow the file before it")
			}
			chain = append(chain, files[i])
		}
	}
	return chain, nil
}

func (f *File) follows(parent *File) bool {
	return bytes.Equal(f.Parent, parent.digest) && bytes.Equal(f.Recipients, parent.Recipients) &&
		f.After == parent.Revision && f.ClusterID == parent.ClusterID
}
