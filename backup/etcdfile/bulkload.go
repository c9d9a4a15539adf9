package etcdfile

import (
	"bufio"
	"bytes"
	"hash/fnv"

	"github.com/hawser-kv/hawser/internal/scratch"
)

const (
	metaPage     = 0x04
	freelistPage = 0x10

	bulkWriteBytes = 256 << 10
)

// bulkLoader builds a bbolt database that has only the key bucket, bottom-up from sorted rows and
// with sequential writes. The library would search its tree and allocate for each row.
type bulkLoader struct {
	file      *scratch.File
	space     scratch.Space
	out       *bufio.Writer
	pageBytes int
	// pages counts those that were written. The free space is checked again at page checkAt.
	pages, checkAt uint64

	// leaf has the rows of the next leaf, and data their keys and values.
	leaf []leafRow
	data []byte
	// orphans are the pages that have no parent yet, by their height.
	orphans [][]childPage
	buffer  []byte
}

type leafRow struct{ flags, keyBytes, valueBytes uint32 }

type childPage struct {
	id       uint64
	firstKey []byte
}

func newBulkLoader(file *scratch.File, space scratch.Space, pageBytes int) *bulkLoader {
	l := &bulkLoader{file: file, space: space, pageBytes: pageBytes, pages: 2, out: bufio.NewWriterSize(file, bulkWriteBytes)}
	_, _ = l.out.Write(make([]byte, 2*pageBytes)) // The meta pages' place fits the buffer.
	return l
}

// add appends a row. As in bbolt, a leaf takes overflow pages rather than fewer than two rows.
func (l *bulkLoader) add(key, value []byte) error {
	used := pageHeaderBytes + len(l.leaf)*elementBytes + len(l.data)
	if len(l.leaf) >= 2 && elementBytes+len(key)+len(value) > l.padding(used) {
		if err := l.endLeaf(); err != nil {
			return err
		}
	}
	l.appendRow(0, key, value)
	return nil
}

// dropLast removes the row that was just added.
func (l *bulkLoader) dropLast() {
	last := l.leaf[len(l.leaf)-1]
	l.leaf = l.leaf[:len(l.leaf)-1]
	l.data = l.data[:len(l.data)-int(last.keyBytes+last.valueBytes)]
}

// padding returns the bytes from an offset to the next page boundary. The page size is a power of two.
func (l *bulkLoader) padding(offset int) int { return -offset & (l.pageBytes - 1) }

func (l *bulkLoader) appendRow(flags uint32, key, value []byte) {
	l.leaf = append(l.leaf, leafRow{flags, uint32(len(key)), uint32(len(value))})
	l.data = append(append(l.data, key...), value...)
}

// endLeaf writes a leaf of the key bucket.
func (l *bulkLoader) endLeaf() error {
	page := childPage{id: l.pages}
	if len(l.leaf) > 0 {
		page.firstKey = bytes.Clone(l.data[:l.leaf[0].keyBytes])
	}
	if err := l.writeLeaf(); err != nil {
		return err
	}
	return l.adopt(0, page)
}

func (l *bulkLoader) writeLeaf() error {
	page := appendPageHeader(l.buffer[:0], l.pages, leafPage, len(l.leaf))
	position := uint32(len(l.leaf) * elementBytes)
	for _, row := range l.leaf {
		page = le.AppendUint32(page, row.flags)
		page = le.AppendUint32(page, position)
		page = le.AppendUint32(page, row.keyBytes)
		page = le.AppendUint32(page, row.valueBytes)
		position += row.keyBytes + row.valueBytes - elementBytes
	}
	page = append(page, l.data...)
	l.leaf = l.leaf[:0]
	l.data = l.data[:0]
	return l.writePage(page)
}

// adopt queues a page for its parent. Two pages always remain for the last parent, because bbolt
// cannot delete below a branch with one child.
func (l *bulkLoader) adopt(height int, page childPage) error {
	if height == len(l.orphans) {
		l.orphans = append(l.orphans, nil)
	}
	l.orphans[height] = append(l.orphans[height], page)
	fanOut := (l.pageBytes - pageHeaderBytes) / (elementBytes + placeBytes + 1)
	if n := len(l.orphans[height]); n > fanOut {
		return l.writeBranch(height, n-2)
	}
	return nil
}

// writeBranch writes the parent of the first n orphans of a height.
func (l *bulkLoader) writeBranch(height, n int) error {
	children := l.orphans[height][:n]
	l.orphans[height] = l.orphans[height][n:]
	parent := childPage{l.pages, children[0].firstKey}
	page := appendPageHeader(l.buffer[:0], parent.id, branchPage, n)
	position := n * elementBytes
	for _, child := range children {
		page = le.AppendUint32(page, uint32(position))
		page = le.AppendUint32(page, uint32(len(child.firstKey)))
		page = le.AppendUint64(page, child.id)
		position += len(child.firstKey) - elementBytes
	}
	for _, child := range children {
		page = append(page, child.firstKey...)
	}
	if err := l.writePage(page); err != nil {
		return err
	}
	return l.adopt(height+1, parent)
}

func appendPageHeader(dst []byte, id uint64, kind uint16, elements int) []byte {
	dst = le.AppendUint64(dst, id)
	dst = le.AppendUint16(dst, kind)
	dst = le.AppendUint16(dst, uint16(elements))
	return le.AppendUint32(dst, 0)
}

// writePage pads a page, sets its overflow count and appends it to the file.
func (l *bulkLoader) writePage(page []byte) error {
	if l.pages >= l.checkAt {
		if err := l.space.Require(int64(commitBytes + len(page))); err != nil {
			return err
		}
		l.checkAt = l.pages + uint64(commitBytes/l.pageBytes)
	}
	l.buffer = append(page, make([]byte, l.padding(len(page)))...)
	pages := len(l.buffer) / l.pageBytes
	le.PutUint32(l.buffer[12:], uint32(pages-1))
	l.pages += uint64(pages)
	_, err := l.out.Write(l.buffer)
	return err
}

// finish completes the tree, and writes the root bucket, an empty freelist and the meta pages.
func (l *bulkLoader) finish() error {
	if err := l.endLeaf(); err != nil {
		return err
	}
	height := 0
	for ; len(l.orphans[height]) > 1; height++ {
		if err := l.writeBranch(height, len(l.orphans[height])); err != nil {
			return err
		}
	}
	root := l.pages
	l.appendRow(bucketElement, []byte(keyBucket), appendBucketHeader(nil, l.orphans[height][0].id))
	if err := l.writeLeaf(); err != nil {
		return err
	}
	freelist := l.pages
	if err := l.writePage(appendPageHeader(nil, freelist, freelistPage, 0)); err != nil {
		return err
	}
	if err := l.out.Flush(); err != nil {
		return err
	}
	for id := range uint64(2) {
		if _, err := l.file.WriteAt(l.metaPage(id, root, freelist), int64(id)*int64(l.pageBytes)); err != nil {
			return err
		}
	}
	return nil
}

func appendBucketHeader(dst []byte, root uint64) []byte {
	return le.AppendUint64(le.AppendUint64(dst, root), 0)
}

func (l *bulkLoader) metaPage(id, root, freelist uint64) []byte {
	page := appendPageHeader(nil, id, metaPage, 0)
	page = le.AppendUint32(page, boltMagic)
	page = le.AppendUint32(page, boltVersion)
	page = le.AppendUint32(page, uint32(l.pageBytes))
	page = le.AppendUint32(page, 0) // flags
	page = appendBucketHeader(page, root)
	page = le.AppendUint64(page, freelist)
	page = le.AppendUint64(page, l.pages)
	page = le.AppendUint64(page, id) // transaction
	sum := fnv.New64a()
	sum.Write(page[pageHeaderBytes:])
	return le.AppendUint64(page, sum.Sum64())
}
