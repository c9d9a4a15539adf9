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

	extent extent
	// unread is nil unless Files is only an outline; see Location.Find.
	unread *chain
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
	chains, extents, strays, err := l.survey()
	if err != nil {
		return nil, err
	}
	c := &Catalog{Strays: strays, now: time.Now()}
	for _, i := range rank(extents).order {
		b, err := chains[i].load()
		if err != nil {
			return nil, err
		}
		b.extent, c.Backups = extents[i], append(c.Backups, b)
	}
	return c, nil
}

// Newest returns the newest backup, or a damaged one that may be the newest. Errors: ErrAmbiguous
// if the content leaves that open, or if several clusters have written to the location.
func (c *Catalog) Newest() (*Backup, error) {
	extents := make([]extent, len(c.Backups))
	for i, b := range c.Backups {
		extents[i] = b.extent
	}
	i, err := newest(extents)
	if err != nil {
		return nil, err
	}
	return c.Backups[i], nil
}

// chain holds the files of one backup, sorted by name.
type chain struct {
	location *Location
	id       string
	objects  []Object
}

func (l *Location) scan() (chains []chain, strays []string, _ error) {
	objects, err := l.Store.List("")
	if err != nil {
		return nil, nil, err
	}
	for _, o := range objects {
		switch m, last := namePattern.FindStringSubmatch(o.Name), len(chains)-1; {
		case m != nil && last >= 0 && chains[last].id == m[1]:
			chains[last].objects = append(chains[last].objects, o)
		case m != nil:
			chains = append(chains, chain{l, m[1], []Object{o}})
		case strings.HasSuffix(o.Name, suffix) && !strings.HasPrefix(o.Name, "."):
			strays = append(strays, o.Name)
		}
	}
	if len(chains) == 0 && len(strays) > 0 {
		return nil, nil, fmt.Errorf("%w in %s: %q does not have the name of a backup file; rename or remove it", ErrNotCovered, l.Store, strays[0])
	} else if len(chains) == 0 {
		return nil, nil, fmt.Errorf("%w in %s; give a location that 'hawser backup create' wrote", ErrEmpty, l.Store)
	}
	return chains, strays, nil
}

// readWindow files are read before the first of them is checked.
const readWindow = 64

func (c chain) load() (*Backup, error) {
	b := &Backup{ID: c.id}
	files, errs := make([]*File, readWindow), make([]error, readWindow)
	for objects := range slices.Chunk(c.objects, readWindow) {
		c.location.Store.Each(len(objects), func(i int) { files[i], errs[i] = c.location.readSummary(objects[i]) })
		for i, o := range objects {
			f, err, sequence := files[i], errs[i], len(b.Files)
			if want := fileName(c.id, sequence); o.Name != want {
				err = damaged(want, "is missing; if the directory is being synced, wait until that has finished")
			} else if err == nil && (f.Name() != o.Name || sequence > 0 && !f.follows(b.Last())) {
				err = f.damaged("belongs to another backup, or does not follow the file before it")
			}
			if errors.Is(err, ErrDamaged) {
				b.Problem = err
				return b, nil
			} else if err != nil {
				return nil, err
			}
			b.Files = append(b.Files, f)
		}
	}
	return b, nil
}

func (f *File) follows(parent *File) bool {
	return bytes.Equal(f.Parent, parent.digest) && bytes.Equal(f.Recipients, parent.Recipients) &&
		f.After == parent.Revision && f.ClusterID == parent.ClusterID
}
