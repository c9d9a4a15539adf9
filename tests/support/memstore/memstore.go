// Package memstore keeps backups in memory, for tests and the simulation. It behaves like an object
// store: an upload has its name from the start, and a lock expires.
package memstore

import (
	"bytes"
	"io"
	"io/fs"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/hawser-kv/hawser/backup/archive"
)

// LockTTL is how long after its holder's last call a lock can be taken over.
const LockTTL = 30 * time.Second

// Bucket is the content that all clients share.
type Bucket struct {
	now func() time.Time

	mu      sync.Mutex
	objects map[string][]byte
	holder  *session
	renewed time.Time
}

// New returns an empty bucket.
func New(now func() time.Time) *Bucket { return &Bucket{now: now, objects: make(map[string][]byte)} }

// Names returns the sorted names of the objects.
func (b *Bucket) Names() []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Sorted(maps.Keys(b.objects))
}

// Get returns a copy of an object, or nil.
func (b *Bucket) Get(name string) []byte {
	b.mu.Lock()
	defer b.mu.Unlock()
	return bytes.Clone(b.objects[name])
}

// Set replaces an object, or deletes it if content is nil.
func (b *Bucket) Set(name string, content []byte) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.objects[name] = bytes.Clone(content); content == nil {
		delete(b.objects, name)
	}
}

// Store returns a client. before, unless nil, precedes each call, and may delay or fail it. Its op is
// list, open, lock, create, write, commit, delete or close.
func (b *Bucket) Store(before func(op, name string) error) archive.Store { return &client{b, before} }

type client struct {
	*Bucket
	before func(op, name string) error
}

func (c *client) do(op, name string, f func() error) error {
	if c.before != nil {
		if err := c.before(op, name); err != nil {
			return err
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return f()
}

func (c *client) String() string { return "memory" }

func (c *client) Each(n int, read func(i int)) {
	for i := range n {
		read(i)
	}
}

func (c *client) List(after string) (objects []archive.Object, _ error) {
	err := c.do("list", "", func() error {
		for _, name := range slices.Sorted(maps.Keys(c.objects)) {
			if name > after {
				objects = append(objects, archive.Object{Name: name, Size: int64(len(c.objects[name]))})
			}
		}
		return nil
	})
	return objects, err
}

func (c *client) Open(name string, offset, length int64) (r io.ReadCloser, _ error) {
	err := c.do("open", name, func() error {
		content, found := c.objects[name]
		if !found {
			return fs.ErrNotExist
		}
		r = io.NopCloser(io.NewSectionReader(bytes.NewReader(content), offset, length))
		return nil
	})
	return r, err
}

func (c *client) Lock() (s archive.Session, _ error) {
	err := c.do("lock", "", func() error {
		if c.holder != nil && c.now().Sub(c.renewed) < LockTTL {
			return archive.ErrBusy
		}
		c.holder, c.renewed = &session{c}, c.now()
		s = c.holder
		return nil
	})
	return s, err
}

type session struct{ client *client }

// do renews the lock, unless it is lost.
func (s *session) do(op, name string, f func()) error {
	return s.client.do(op, name, func() error {
		if s.client.holder != s {
			return archive.ErrBusy
		}
		s.client.renewed = s.client.now()
		f()
		return nil
	})
}

func (s *session) Create(name string) (archive.Upload, error) {
	if err := s.do("create", name, func() {}); err != nil {
		return nil, err
	}
	return &upload{session: s, name: name}, nil
}

func (s *session) Delete(name string) error {
	return s.do("delete", name, func() { delete(s.client.objects, name) })
}

func (s *session) KeepOwner(bool) error { return nil }

func (s *session) Close() error { return s.do("close", "", func() { s.client.holder = nil }) }

type upload struct {
	session *session
	name    string
	content []byte
}

func (u *upload) Write(b []byte) (int, error) {
	if err := u.session.do("write", u.name, func() { u.content = append(u.content, b...) }); err != nil {
		return 0, err
	}
	return len(b), nil
}

func (u *upload) Commit() error {
	var taken bool
	err := u.session.do("commit", u.name, func() {
		objects := u.session.client.objects
		if _, taken = objects[u.name]; !taken {
			objects[u.name] = u.content
		}
	})
	if taken {
		return archive.ErrBusy
	}
	return err
}

func (u *upload) Discard() { u.content = nil }
