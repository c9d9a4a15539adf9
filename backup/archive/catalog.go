package archive

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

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
}

// Last returns the last of Files, which must not be empty.
func (b *Backup) Last() *File { return b.Files[len(b.Files)-1] }

// FirstRevision returns the oldest revision that can be restored. Files must not be empty.
func (b *Backup) FirstRevision() int64 { return max(b.Files[0].Compacted, 1) }

// Verify reads all files. If one is damaged, it cuts Files before it and sets Problem. checkAuth is
// given each new state of authentication. progress is as for Point.Versions.
func (b *Backup) Verify(progress func(bytes int) error, checkAuth func([]byte) error) error {
	var state State
	for i, f := range b.Files {
		old := state.Auth
		_, err := f.applyState(&state)
		if err == nil && (i == 0 || !bytes.Equal(old, state.Auth)) {
			err = checkAuth(state.Auth)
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
}

// List reads the summaries of all files of a directory. Errors: ErrNotCovered if it has no backup.
func List(dir string) (*Catalog, error) {
	chains, strays, err := scan(dir)
	if err != nil {
		return nil, err
	}
	extents, err := extentsOf(dir, chains)
	if err != nil {
		return nil, err
	}
	c := &Catalog{Strays: strays}
	for _, i := range rank(extents).order {
		b, err := chains[i].load(dir)
		if err != nil {
			return nil, err
		}
		b.extent, c.Backups = extents[i], append(c.Backups, b)
	}
	return c, nil
}

// Newest returns the newest backup, or a damaged one that may be the newest. Errors: ErrNotCovered
// if the content leaves that ambiguous.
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

// chain holds the sorted names of the files of one backup.
type chain struct {
	id    string
	names []string
}

func scan(dir string) (chains []chain, strays []string, _ error) {
	if info, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) || err == nil && !info.IsDir() {
		return nil, nil, fmt.Errorf("%w: %s is not a directory; give one that 'hawser backup create' wrote", ErrNotCovered, dir)
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, nil, err
	}
	for _, entry := range entries {
		name := entry.Name()
		switch m, last := namePattern.FindStringSubmatch(name), len(chains)-1; {
		case m != nil && last >= 0 && chains[last].id == m[1]:
			chains[last].names = append(chains[last].names, name)
		case m != nil:
			chains = append(chains, chain{m[1], []string{name}})
		case strings.HasSuffix(name, suffix) && !strings.HasPrefix(name, "."):
			strays = append(strays, name)
		}
	}
	if len(chains) == 0 {
		return nil, nil, fmt.Errorf("%w in %s; give a directory that 'hawser backup create' wrote", ErrNotCovered, dir)
	}
	return chains, strays, nil
}

func (c chain) load(dir string) (*Backup, error) {
	b := &Backup{ID: c.id}
	for sequence, name := range c.names {
		if want := fileName(c.id, sequence); name != want {
			b.Problem = damaged(want, "is missing; if the directory is being synced, wait until that has finished")
			break
		}
		f, err := readSummary(filepath.Join(dir, name))
		if err == nil && (f.Name() != name || sequence > 0 && !f.follows(b.Last())) {
			err = f.damaged("belongs to another backup, or does not follow the file before it")
		}
		if errors.Is(err, ErrDamaged) {
			b.Problem = err
			break
		} else if err != nil {
			return nil, err
		}
		b.Files = append(b.Files, f)
	}
	return b, nil
}

func (f *File) follows(parent *File) bool {
	return bytes.Equal(f.Parent, parent.digest) && f.After == parent.Revision && f.ClusterID == parent.ClusterID
}
