package remotedir

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/backup/datadir"
)

const (
	// requestTimeout bounds each request with its answer.
	requestTimeout = time.Minute
	// A read that continues an earlier one fetches twice as much, up to maxWindowBytes. The newest maxWindows are kept.
	maxWindowBytes, maxWindows = 512 << 10, 32
	// maxListingBytes allows for a million files, and maxMessageBytes is what is quoted of a refusal.
	maxListingBytes, maxMessageBytes = 64 << 20, 200
)

// Open returns the directory that Handler serves at a URL. Its reads end with ctx.
func Open(ctx context.Context, client *http.Client, server *url.URL) (datadir.Directory, error) {
	fs := &remoteFS{FS: vfs.NewMem(), ctx: ctx, client: client, server: server, root: server.Host}
	err := fs.get(server.JoinPath(listingPath), "", http.StatusOK, func(body io.Reader) error {
		return json.NewDecoder(io.LimitReader(body, maxListingBytes)).Decode(&fs.listing)
	})
	if err != nil {
		return datadir.Directory{}, fmt.Errorf("%w; check that 'hawser recover serve' runs there", err)
	}
	for name := range fs.Files { // in any order
		if err := fs.createEmpty(path.Join(fs.root, name)); err != nil {
			return datadir.Directory{}, fmt.Errorf("%s: %w", server.Redacted(), err)
		}
	}
	return datadir.Directory{Name: server.Redacted(), FS: fs, Path: fs.root, Failure: fs.failure}, nil
}

// remoteFS has the served files below root. Their names are empty files in memory, which answer all that needs no content.
type remoteFS struct {
	vfs.FS
	listing
	ctx    context.Context
	client *http.Client
	server *url.URL
	root   string

	mu struct {
		sync.Mutex
		// windows are in the order of their last use.
		windows []window
		failure error
	}
}

// window is a part of a file.
type window struct {
	name   string
	offset int64
	data   []byte
}

func (w window) end() int64 { return w.offset + int64(len(w.data)) }

func (fs *remoteFS) createEmpty(name string) error {
	if err := fs.MkdirAll(path.Dir(name), 0o700); err != nil {
		return err
	}
	file, err := fs.Create(name, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	return file.Close()
}

// get has read take the body of an answer with some status. byteRange may be empty.
func (fs *remoteFS) get(at *url.URL, byteRange string, status int, read func(io.Reader) error) error {
	ctx, cancel := context.WithTimeout(fs.ctx, requestTimeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, at.String(), nil)
	if err != nil {
		return err
	}
	if byteRange != "" {
		request.Header.Set("Range", byteRange)
	}
	response, err := fs.client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != status {
		message, _ := io.ReadAll(io.LimitReader(response.Body, maxMessageBytes)) // The status says enough.
		return fmt.Errorf("%s answers %s: %s", fs.server.Redacted(), response.Status, strings.TrimSpace(string(message)))
	}
	if err := read(response.Body); err != nil {
		// The cause is not wrapped, because an early end of the answer is no end of the file.
		return fmt.Errorf("read %s: %v", at.Redacted(), err)
	}
	return nil
}

// failure returns the error of the first fetch that has failed. All later ones fail with it.
func (fs *remoteFS) failure() error {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	return fs.mu.failure
}

// read fills p from an offset in a file, which has that much.
func (fs *remoteFS) read(name string, p []byte, offset int64) error {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	var w window
	reaches := func(w window) bool { return w.name == name && w.offset <= offset && offset <= w.end() }
	if at := slices.IndexFunc(fs.mu.windows, reaches); at >= 0 {
		w = fs.mu.windows[at]
		fs.mu.windows = slices.Delete(fs.mu.windows, at, at+1)
	}
	if offset+int64(len(p)) > w.end() {
		size := int64(max(len(p), min(2*len(w.data), maxWindowBytes)))
		w = window{name, offset, make([]byte, min(size, fs.Files[name]-offset))}
		if fs.mu.failure == nil {
			fs.mu.failure = fs.fetch(w)
		}
		if fs.mu.failure != nil {
			return fs.mu.failure
		}
	}
	copy(p, w.data[offset-w.offset:])
	if len(fs.mu.windows) == maxWindows {
		fs.mu.windows = slices.Delete(fs.mu.windows, 0, 1)
	}
	fs.mu.windows = append(fs.mu.windows, w)
	return nil
}

func (fs *remoteFS) fetch(w window) error {
	byteRange := fmt.Sprintf("bytes=%d-%d", w.offset, w.end()-1)
	return fs.get(fs.server.JoinPath(listingPath, fs.Session, w.name), byteRange, http.StatusPartialContent, func(body io.Reader) error {
		_, err := io.ReadFull(body, w.data)
		return err
	})
}

// served returns the name under which the server knows a file.
func (fs *remoteFS) served(name string) string { return strings.TrimPrefix(name, fs.root+"/") }

// Open implements vfs.FS.
func (fs *remoteFS) Open(name string, _ ...vfs.OpenOption) (vfs.File, error) {
	empty, err := fs.FS.Open(name)
	if err != nil {
		return nil, err
	}
	info, err := fs.Stat(name)
	if err != nil {
		return nil, errors.Join(err, empty.Close())
	}
	return &remoteFile{File: empty, fs: fs, name: fs.served(name), info: info}, nil
}

// Stat implements vfs.FS.
func (fs *remoteFS) Stat(name string) (vfs.FileInfo, error) {
	info, err := fs.FS.Stat(name)
	if err != nil {
		return nil, err
	}
	return sizedInfo{info, fs.Files[fs.served(name)]}, nil
}

type sizedInfo struct {
	vfs.FileInfo
	size int64
}

func (i sizedInfo) Size() int64 { return i.size }

// remoteFile is an open file of a remoteFS.
type remoteFile struct {
	vfs.File
	fs   *remoteFS
	name string
	info vfs.FileInfo
	// position is that of Read.
	position int64
}

func (f *remoteFile) Stat() (vfs.FileInfo, error) { return f.info, nil }

func (f *remoteFile) Read(p []byte) (int, error) {
	n, err := f.ReadAt(p, f.position)
	f.position += int64(n)
	if n > 0 {
		return n, nil
	}
	return 0, err
}

func (f *remoteFile) ReadAt(p []byte, offset int64) (int, error) {
	n := int(max(min(int64(len(p)), f.info.Size()-offset), 0))
	if n > 0 {
		if err := f.fs.read(f.name, p[:n], offset); err != nil {
			return 0, err
		}
	}
	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}
