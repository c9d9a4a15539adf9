package counts

import "bytes"

// span is the keys of [start, end); end nil is the end of the keyspace.
type span struct{ start, end []byte }

func (s span) holds(key []byte) bool { return bytes.Compare(s.start, key) <= 0 && s.reaches(key) }

// reaches reports whether key lies before the end of s.
func (s span) reaches(key []byte) bool { return s.end == nil || bytes.Compare(key, s.end) < 0 }

func (s span) overlaps(o span) bool { return s.reaches(o.start) && o.reaches(s.start) }

func (s span) equal(o span) bool { return bytes.Equal(s.start, o.start) && sameEnd(s.end, o.end) }

// covers says whether all of o lies in s.
func (s span) covers(o span) bool {
	return bytes.Compare(s.start, o.start) <= 0 && !endBefore(s.end, o.end)
}

// within returns the part of s that lies in [start, end). It holds no key if the two do not meet.
func (s span) within(start, end []byte) span {
	if bytes.Compare(s.start, start) < 0 {
		s.start = start
	}
	if endBefore(end, s.end) {
		s.end = end
	}
	return s
}

// endBefore compares ends of spans; nil is the end of the keyspace.
func endBefore(a, b []byte) bool { return a != nil && (b == nil || bytes.Compare(a, b) < 0) }

func sameEnd(a, b []byte) bool {
	return (a == nil) == (b == nil) && bytes.Equal(a, b)
}
