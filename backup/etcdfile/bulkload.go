package etcdfile

import (
	"bytes"
	"cmp"
	"fmt"
	"hash/fnv"
	"io"
	"maps"
	"slices"
)

const (
	metaPage     = 0x04
	freelistPage = 0x10
)

// bulkLoader builds a bbolt database one bucket at a time, bottom-up from sorted rows. The library would search its tree and
// allocate for each row. It writes all pages in order, except the two meta pages at the start, which it knows last.
type bulkLoader struct {
	out       io.Writer
	pageBytes int
	// pages counts the meta pages and those that were written.
	pages uint64
	// err is the first failure. Nothing is written after it.
	err error
	// buckets has the headers of the finished buckets, by name.
	buckets map[string][]byte

	// lastKey is that of the current bucket's last row.
	lastKey []byte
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

func newBulkLoader(out io.Writer, pageBytes int) *bulkLoader {
	return &bulkLoader{out: out, pageBytes: pageBytes, pages: 2, buckets: map[string][]byte{}}
}

// add appends a row to the current bucket. Keys must ascend, and a row replaces one with the same key.
// As in bbolt, a leaf takes overflow pages rather than fewer than two rows.
func (l *bulkLoader) add(flags uint32, key, value []byte) {
	switch order := bytes.Compare(key, l.lastKey); {
	case order < 0 || len(key) == 0:
		l.err = cmp.Or(l.err, fmt.Errorf("the row %.40q is out of order", key))
		return
	case order == 0:
		last := l.leaf[len(l.leaf)-1]
		l.leaf = l.leaf[:len(l.leaf)-1]
		l.data = l.data[:len(l.data)-int(last.keyBytes+last.valueBytes)]
	}
	if len(l.leaf) >= 2 && elementBytes+len(key)+len(value) > l.padding(l.leafBytes()) {
		l.endLeaf()
	}
	l.lastKey = append(l.lastKey[:0], key...)
	l.leaf = append(l.leaf, leafRow{flags, uint32(len(key)), uint32(len(value))})
	l.data = append(append(l.data, key...), value...)
}

// addAll is add for rows in any order.
func (l *bulkLoader) addAll(flags uint32, rows map[string][]byte) {
	for _, key := range slices.Sorted(maps.Keys(rows)) {
		l.add(flags, []byte(key), rows[key])
	}
}

// padding returns the bytes from an offset to the next page boundary. The page size is a power of two.
func (l *bulkLoader) padding(offset int) int { return -offset & (l.pageBytes - 1) }

func (l *bulkLoader) leafBytes() int { return pageHeaderBytes + len(l.leaf)*elementBytes + len(l.data) }

// endLeaf writes the next leaf, which has rows.
func (l *bulkLoader) endLeaf() {
	page := childPage{l.pages, bytes.Clone(l.data[:l.leaf[0].keyBytes])}
	l.writePage(l.takeLeaf(l.buffer[:0], page.id))
	l.adopt(0, page)
}

// takeLeaf appends the next leaf to dst, as the page with an ID.
func (l *bulkLoader) takeLeaf(dst []byte, id uint64) []byte {
	page := appendPageHeader(dst, id, leafPage, len(l.leaf))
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
	return page
}

// adopt queues a page for its parent. Two pages always remain for the last parent, because bbolt
// cannot delete below a branch with one child.
func (l *bulkLoader) adopt(height int, page childPage) {
	if height == len(l.orphans) {
		l.orphans = append(l.orphans, nil)
	}
	l.orphans[height] = append(l.orphans[height], page)
	// So many keys of the key bucket fit in one page. Longer keys take overflow pages.
	fanOut := (l.pageBytes - pageHeaderBytes) / (elementBytes + placeBytes + 1)
	if n := len(l.orphans[height]); n > fanOut {
		l.writeBranch(height, n-2)
	}
}

// writeBranch writes the parent of the first n orphans of a height.
func (l *bulkLoader) writeBranch(height, n int) {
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
	l.writePage(page)
	l.adopt(height+1, parent)
}

func appendPageHeader(dst []byte, id uint64, kind uint16, elements int) []byte {
	dst = le.AppendUint64(dst, id)
	dst = le.AppendUint16(dst, kind)
	dst = le.AppendUint16(dst, uint16(elements))
	return le.AppendUint32(dst, 0)
}

// writePage pads a page, sets its overflow count and writes it.
func (l *bulkLoader) writePage(page []byte) {
	l.buffer = append(page, make([]byte, l.padding(len(page)))...)
	pages := len(l.buffer) / l.pageBytes
	le.PutUint32(l.buffer[12:], uint32(pages-1))
	l.pages += uint64(pages)
	if l.err == nil {
		_, l.err = l.out.Write(l.buffer)
	}
}

// endTree writes the rest of the current bucket, which has rows, and returns its root page.
func (l *bulkLoader) endTree() (root uint64) {
	l.endLeaf()
	height := 0
	for ; len(l.orphans[height]) > 1; height++ {
		l.writeBranch(height, len(l.orphans[height]))
	}
	root, l.orphans = l.orphans[height][0].id, nil
	return root
}

// endBucket names the current bucket, and begins another. As in bbolt, a small one stays inside its header.
func (l *bulkLoader) endBucket(name string) {
	if len(l.orphans) == 0 && l.leafBytes() <= l.pageBytes/4 {
		l.buckets[name] = l.takeLeaf(appendBucketHeader(nil, 0), 0)
	} else {
		l.buckets[name] = appendBucketHeader(nil, l.endTree())
	}
	l.lastKey = nil
}

// finish follows the last endBucket. It writes the root bucket and an empty freelist, and returns the meta pages.
func (l *bulkLoader) finish() (head []byte, _ error) {
	l.addAll(bucketElement, l.buckets)
	root := l.endTree()
	freelist := l.pages
	l.writePage(appendPageHeader(nil, freelist, freelistPage, 0))
	head = make([]byte, 2*l.pageBytes)
	copy(head, l.metaPage(0, root, freelist))
	copy(head[l.pageBytes:], l.metaPage(1, root, freelist))
	return head, l.err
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
