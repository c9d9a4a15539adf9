// Package authors finds in audit logs who made the change of a revision.
package authors

import (
	"bufio"
	"bytes"
	"cmp"
	"compress/gzip"
	"encoding/json"
	"errors"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"
	"unique"
)

const (
	// maxLineBytes is above the size of any record.
	maxLineBytes = 128 << 10
	// dateSlack is how far a record's time may be from its revision's: a call ends later, by another clock.
	dateSlack = 5 * time.Minute
)

// Author is who made a call. Its fields are escaped as in the log.
type Author struct {
	User, Tenant, Address string
	// Inferred means that the call may have seen the revision without making it.
	Inferred bool
}

// call is a record that may have made its revision.
type call struct {
	revision, unixMs int64
	author           unique.Handle[Author]
	// lockKey is the key of a lock or an election. deletes is set if the call can only have deleted.
	lockKey string
	deletes bool
}

// Index has the calls that wrote, by revision. The zero value is empty.
type Index struct {
	calls []call
	// Records counts the lines that were records, Unreadable the others, and Dropped the records that the log says it lacks.
	Records, Unreadable, Dropped int64
}

// record has the fields of a line that matter here.
type record struct {
	Time                              time.Time
	Event, Call, Result               string
	User, Tenant, Certificate, Remote string
	Revision, Dropped                 int64
	Keys                              []struct {
		Op, Key string
		Deleted *int64
	}
	KeysOmitted int `json:"keys_omitted"`
}

// Read adds the calls of one log, which may be compressed with gzip, with after < revision <= upTo.
func (x *Index) Read(log io.Reader, after, upTo int64) error {
	in := bufio.NewReaderSize(log, maxLineBytes)
	if magic, _ := in.Peek(2); bytes.Equal(magic, []byte{0x1f, 0x8b}) {
		plain, err := gzip.NewReader(in)
		if err != nil {
			return err
		}
		in = bufio.NewReaderSize(plain, maxLineBytes)
	}
	for {
		line, err := in.ReadSlice('\n')
		for errors.Is(err, bufio.ErrBufferFull) {
			line = []byte("too long")
			_, err = in.ReadSlice('\n')
		}
		if len(bytes.TrimSpace(line)) > 0 {
			x.add(line, after, upTo)
		}
		if errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return err
		}
	}
	slices.SortStableFunc(x.calls, func(a, b call) int { return cmp.Compare(a.revision, b.revision) })
	return nil
}

func (x *Index) add(line []byte, after, upTo int64) {
	var r record
	if json.Unmarshal(line, &r) != nil || r.Event == "" {
		x.Unreadable++
		return
	}
	x.Records++
	x.Dropped += r.Dropped
	if r.Event != "call" || r.Result != "ok" || r.Revision <= after || r.Revision > upTo {
		return
	}
	author := Author{User: cmp.Or(r.User, r.Certificate), Tenant: r.Tenant, Address: r.Remote, Inferred: true}
	c := call{revision: r.Revision, unixMs: r.Time.UnixMilli()}
	// Every call's record has a revision, but only one that changed a key has made it.
	switch {
	case strings.Contains(r.Call, "etcdserverpb.KV/"):
		if author.Inferred = !r.changedKey(); author.Inferred && (r.KeysOmitted == 0 || !r.listsOnlyWrites()) {
			return
		}
	case strings.HasSuffix(r.Call, "/LeaseRevoke"):
		c.deletes = true
	case len(r.Keys) == 1 && r.changedKey():
		c.lockKey, c.deletes = r.Keys[0].Key, r.Keys[0].Op == "delete"
	default:
		return
	}
	c.author = unique.Make(author)
	x.calls = append(x.calls, c)
}

func (r *record) changedKey() bool {
	for _, k := range r.Keys {
		if k.Op == "put" || k.Op == "delete" && (k.Deleted == nil || *k.Deleted > 0) {
			return true
		}
	}
	return false
}

// listsOnlyWrites reports whether writes may be among the omitted operations, since they are listed first.
func (r *record) listsOnlyWrites() bool {
	return len(r.Keys) == 0 || r.Keys[len(r.Keys)-1].Op == "delete"
}

// Change is what an author is sought for.
type Change struct {
	Key      []byte
	Revision int64
	Delete   bool
	// After and By bound its date, unless they are zero. A log may also have the revisions of an earlier cluster.
	After, By time.Time
}

// Of returns the author of a change. A lease that expires has none.
func (x *Index) Of(change Change) (author Author, found bool) {
	first, _ := slices.BinarySearchFunc(x.calls, change.Revision, func(c call, revision int64) int { return cmp.Compare(c.revision, revision) })
	for _, c := range x.calls[first:] {
		if c.revision != change.Revision {
			break
		}
		switch a := c.author.Value(); {
		case !c.fits(change):
		case !a.Inferred:
			return a, true
		case !found:
			author, found = a, true
		}
	}
	return author, found
}

func (c *call) fits(change Change) bool {
	at := time.UnixMilli(c.unixMs)
	if at.Add(dateSlack).Before(change.After) || !change.By.IsZero() && at.After(change.By.Add(dateSlack)) {
		return false
	}
	if c.lockKey == "" {
		return change.Delete || !c.deletes
	}
	// A tenant's record lacks its prefix.
	return c.deletes == change.Delete && strings.HasSuffix(strconv.Quote(string(change.Key)), c.lockKey+`"`)
}
