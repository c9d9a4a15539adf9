package etcdfile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/fnv"
	"io"
	"slices"
)

// This file reads bbolt's page format. The bbolt library maps the whole file into memory and
// follows offsets in it unchecked, so a damaged file would crash the process.

const (
	boltMagic   = 0xED0CDAED
	boltVersion = 2

	// A page starts with its ID (8 bytes), flags (2), element count (2) and overflow page count (4).
	pageHeaderBytes = 16
	// A branch element is position (4), key length (4) and child page (8). A leaf element is
	// flags, position, key length and value length (4 each). Positions are relative to the element.
	elementBytes = 16
	// A bucket is its root page (8) and a sequence (8). With root 0, its only page follows.
	bucketHeaderBytes = 16
	// A meta page has magic, version, page size and flags (4 each), the root bucket (16), then
	// freelist, page count, transaction ID and checksum (8 each).
	metaBytes = 64

	branchPage    = 0x01
	leafPage      = 0x02
	bucketElement = 0x01

	minPageBytes, maxPageBytes = 1 << 10, 64 << 10
	// maxKeyBytes is the longest key that the library accepts.
	maxKeyBytes = 32 << 10
	// maxNodeBytes bounds a page with its overflow. etcd's largest values are some megabytes.
	maxNodeBytes = 1 << 30
	maxTreeDepth = 32
	// maxReadAheadBytes is the most that is read beyond a page.
	maxReadAheadBytes = 128 << 10
)

var le = binary.LittleEndian

// ErrNotEtcd means that a file is not an etcd database.
var ErrNotEtcd = errors.New("not an etcd snapshot: give a file written by 'etcdctl snapshot save', uncompressed")

// boltFile is a bbolt database as of its newest valid meta page.
type boltFile struct {
	file        io.ReaderAt
	pageBytes   int64
	root, pages uint64
	transaction uint64
	// metaPages counts the valid meta pages. An intact file has two.
	metaPages int
	// buckets has the headers of the top-level buckets, by name.
	buckets map[string][]byte
}

func openBolt(r io.ReaderAt, size int64) (*boltFile, error) {
	f := &boltFile{file: r, buckets: map[string][]byte{}}
	if err := f.readMeta(0); err != nil {
		return nil, err
	}
	// The second meta page is one page in, and the first may be too damaged to give the page size.
	first := *f
	for offset := int64(minPageBytes); offset <= maxPageBytes && f.metaPages == first.metaPages; offset *= 2 {
		if err := f.readMeta(offset); err != nil {
			return nil, err
		}
	}
	switch {
	case f.metaPages == 0:
		return nil, ErrNotEtcd
	case f.pages > uint64(size/f.pageBytes):
		return nil, damaged("it is truncated: it has %d of %d pages", size/f.pageBytes, f.pages)
	case f.metaPages == 1:
		// The other page may have been the newer one.
		return nil, damaged("one of its two header pages is invalid")
	}
	return f, (&treeWalk{f: f, visit: f.addBucket}).page(f.root, 0)
}

// readMeta adopts the meta page at offset, if it is valid and the newest so far.
func (f *boltFile) readMeta(offset int64) error {
	var m [metaBytes]byte
	if _, err := f.file.ReadAt(m[:], offset+pageHeaderBytes); errors.Is(err, io.EOF) {
		return nil
	} else if err != nil {
		return err
	}
	sum := fnv.New64a()
	sum.Write(m[:metaBytes-8])
	pageBytes, transaction := int64(le.Uint32(m[8:])), le.Uint64(m[48:])
	if le.Uint32(m[0:]) != boltMagic || le.Uint32(m[4:]) != boltVersion || le.Uint64(m[56:]) != sum.Sum64() ||
		pageBytes < minPageBytes || pageBytes > maxPageBytes || offset != 0 && offset != pageBytes {
		return nil
	}
	if f.metaPages++; f.metaPages == 1 || transaction > f.transaction {
		f.pageBytes, f.root, f.pages, f.transaction = pageBytes, le.Uint64(m[16:]), le.Uint64(m[40:]), transaction
	}
	return nil
}

// maxBuckets is far more than etcd has.
const maxBuckets = 256

// addBucket takes a row of the root bucket.
func (f *boltFile) addBucket(flags uint32, name, header []byte) error {
	if flags&bucketElement == 0 || len(header) < bucketHeaderBytes || len(header) > maxPageBytes || len(f.buckets) == maxBuckets {
		return damaged("%.40q is not a valid bucket", name)
	}
	f.buckets[string(name)] = bytes.Clone(header)
	return nil
}

// each visits the rows of a bucket in key order. A missing bucket is empty. The arguments of visit are valid during the call.
func (f *boltFile) each(bucket string, visit func(key, value []byte) error) error {
	return f.walk(bucket, &treeWalk{}, visit)
}

// walk is each with a given traversal.
func (f *boltFile) walk(bucket string, w *treeWalk, visit func(key, value []byte) error) error {
	w.f, w.visit = f, func(flags uint32, key, value []byte) error {
		if flags&bucketElement != 0 {
			return damaged("bucket %.40q contains a bucket", bucket)
		}
		return visit(key, value)
	}
	header := f.buckets[bucket]
	if header == nil {
		return nil
	} else if root := le.Uint64(header); root != 0 {
		return w.page(root, 0)
	}
	return w.node(header[bucketHeaderBytes:], 0)
}

// treeWalk is one traversal of a B+tree. Keys must ascend and only the root may be empty, so the
// traversal ends even if pages form a cycle or share children.
type treeWalk struct {
	f        *boltFile
	visit    func(flags uint32, key, value []byte) error
	onlyLast bool

	windows [maxTreeDepth]window
	lastKey []byte
}

// window is the part of a file that was last read for one depth of a tree.
type window struct {
	offset int64
	data   []byte
}

// read returns a part of f's pages, which is valid until the next call. It reads further ahead the longer the parts
// follow each other, as the leaves of a bulk load do apart from a branch now and then.
func (w *window) read(f *boltFile, offset, size int64) ([]byte, error) {
	end := w.offset + int64(len(w.data))
	if offset < w.offset || offset+size > end {
		var ahead int64
		if w.offset <= offset && offset <= end+f.pageBytes {
			ahead = min(int64(len(w.data)), maxReadAheadBytes, int64(f.pages)*f.pageBytes-offset-size)
		}
		w.offset = offset
		w.data = slices.Grow(w.data[:0], int(size+ahead))[:size+ahead]
		if n, err := f.file.ReadAt(w.data, offset); n < len(w.data) {
			return nil, err
		}
	}
	return w.data[offset-w.offset:][:size:size], nil
}

// page visits the rows below a page.
func (w *treeWalk) page(id uint64, depth int) error {
	f := w.f
	if id < 2 || id >= f.pages || depth == maxTreeDepth {
		return damaged("page %d at depth %d is out of range", id, depth)
	}
	offset := int64(id) * f.pageBytes
	page, err := w.windows[depth].read(f, offset, f.pageBytes)
	if err != nil {
		return err
	}
	overflow := int64(le.Uint32(page[12:]))
	if le.Uint64(page) != id || id+uint64(overflow) >= f.pages || overflow*f.pageBytes > maxNodeBytes {
		return damaged("page %d has an invalid header", id)
	}
	if page, err = w.windows[depth].read(f, offset, (1+overflow)*f.pageBytes); err != nil {
		return err
	}
	return w.node(page, depth)
}

func (w *treeWalk) node(page []byte, depth int) error {
	if len(page) < pageHeaderBytes {
		return damaged("a bucket is truncated")
	}
	id, kind, count := le.Uint64(page), le.Uint16(page[8:]), int(le.Uint16(page[10:]))
	if kind != branchPage && kind != leafPage || pageHeaderBytes+count*elementBytes > len(page) ||
		count == 0 && (depth > 0 || kind == branchPage) {
		return damaged("page %d has an invalid header", id)
	}
	first := 0
	if w.onlyLast {
		first = max(count-1, 0)
	}
	for i := first; i < count; i++ {
		element := page[pageHeaderBytes+i*elementBytes:]
		var err error
		if kind == branchPage {
			err = w.page(le.Uint64(element[8:]), depth+1)
		} else {
			err = w.row(id, element)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// row visits a leaf element. element extends to the end of its page.
func (w *treeWalk) row(page uint64, element []byte) error {
	keyAt := uint64(le.Uint32(element[4:]))
	valueAt := keyAt + uint64(le.Uint32(element[8:]))
	end := valueAt + uint64(le.Uint32(element[12:]))
	if end > uint64(len(element)) {
		return damaged("a row extends beyond page %d", page)
	}
	key := element[keyAt:valueAt:valueAt]
	if bytes.Compare(key, w.lastKey) <= 0 {
		return damaged("the rows of page %d are out of order", page)
	}
	w.lastKey = append(w.lastKey[:0], key...)
	return w.visit(le.Uint32(element), key, element[valueAt:end:end])
}
