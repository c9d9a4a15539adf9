package main

import (
	"bufio"
	"bytes"
	"cmp"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"
	"unique"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"github.com/hawser-kv/hawser/proxy/audit"
)

const (
	// maxLineBytes is above the size of any record.
	maxLineBytes = 128 << 10

	kvService  = "etcdserverpb.KV/"
	revokeCall = "etcdserverpb.Lease/LeaseRevoke"
)

// record has the fields of a line that matter here.
type record struct {
	Time                                      time.Time
	Event, Call, Result                       string
	User, Tenant, Prefix, Certificate, Remote string
	Cluster, Incarnation                      hexID
	Changed, Moving                           bool
	Revision, Dropped                         int64
	Keys                                      []struct {
		Op, Key  string
		RangeEnd string `json:"range_end"`
		LastKey  string `json:"last_key"`
		Deleted  int64
	}
	KeysOmitted int `json:"keys_omitted"`
}

func (r *record) decode(line []byte) error {
	if !utf8.Valid(line) {
		return errors.New("it is not UTF-8 text")
	}
	if err := json.Unmarshal(line, r); err != nil {
		return err
	}
	if r.Event == "" || r.Time.IsZero() {
		return errors.New("it lacks a time or an event, or is too long")
	}
	return nil
}

type hexID uint64

func (id *hexID) UnmarshalText(text []byte) error {
	n, err := strconv.ParseUint(string(text), 16, 64)
	*id = hexID(n)
	return err
}

// authorSummary describes a log.
type authorSummary struct {
	// Records counts the lines that are records, and Dropped the records that the log says it lacks.
	Records, Dropped int64
	// Unreadable counts the other lines that are not empty. Cause describes the first.
	Unreadable int64
	Cause      error
}

// Read adds the calls of one log, which may be compressed with gzip, with after < revision <= upTo.
func (x *authorIndex) Read(log io.Reader, after, upTo int64) (s authorSummary, err error) {
	stored := bufio.NewReader(log)
	log = stored
	if magic, _ := stored.Peek(2); bytes.Equal(magic, []byte{0x1f, 0x8b}) {
		if log, err = gzip.NewReader(stored); err != nil {
			return s, err
		}
	}
	in := bufio.NewReaderSize(transform.NewReader(log, unicode.BOMOverride(transform.Nop)), maxLineBytes)
	for number := int64(1); err == nil; number++ {
		var line []byte
		for line, err = in.ReadSlice('\n'); errors.Is(err, bufio.ErrBufferFull); _, err = in.ReadSlice('\n') {
			line = []byte("{}")
		}
		if len(bytes.TrimSpace(line)) == 0 {
			continue
		}
		var r record
		if cause := r.decode(line); cause != nil {
			if s.Unreadable++; s.Cause == nil {
				s.Cause = fmt.Errorf("line %d: %.200v", number, cause)
			}
			continue
		}
		s.Records++
		s.Dropped += r.Dropped
		if r.Revision > after && r.Revision <= upTo {
			x.add(&r)
		}
	}
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return s, err
}

// add keeps a record if its call has made its revision. Any other call has only seen it.
func (x *authorIndex) add(r *record) {
	w, listed := writesOf(r)
	// Release 0.8.0 does not say whether a call has changed keys, and only the KV service's records show it.
	if r.Result != "ok" || r.Moving || !r.Changed && !(listed && strings.HasPrefix(r.Call, kvService)) {
		return
	}
	o := origin{Author: Author{Tenant: r.Tenant, Address: r.Remote}, cluster: uint64(r.Cluster), incarnation: uint64(r.Incarnation)}
	o.prefix, _ = audit.ParseText(r.Prefix)
	name := cmp.Or(r.User, r.Certificate)
	var cut bool
	if o.User, cut = audit.ParseText(name); cut {
		o.User = name // Its hash keeps it apart from other long names.
	}
	x.calls = append(x.calls, auditedCall{revision: r.Revision, unixMs: r.Time.UnixMilli(), origin: unique.Make(o), writes: w})
	x.sorted = false
}
