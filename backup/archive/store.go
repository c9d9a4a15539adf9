package archive

import (
	"context"
	"errors"
	"io"
	"regexp"
	"strings"
	"time"
)

var (
	// ErrUnavailable means that a store did not answer. Trying again later may succeed.
	ErrUnavailable = errors.New("the object store is unavailable")
	// ErrDenied means that there are no credentials for a store, or that it rejects them.
	ErrDenied = errors.New("access to the object store is denied")
	// ErrNoBucket means that the bucket does not exist.
	ErrNoBucket = errors.New("the bucket does not exist")
)

// Store holds the files of one location. It is safe for concurrent use.
type Store interface {
	// String names the location. It contains no credentials.
	String() string
	// List returns the files whose names sort above a text, in that order.
	List(after string) ([]Object, error)
	// Each calls read for each number below n, and waits for all calls. They run concurrently if the
	// store's latency makes that worthwhile.
	Each(n int, read func(i int))
	// Open reads a part of a file. Errors: fs.ErrNotExist.
	Open(name string, offset, length int64) (io.ReadCloser, error)
	// Lock admits one writer, and removes the remains of earlier ones. Errors: ErrBusy.
	Lock() (Session, error)
}

// Object is a file of a Store. Its size is negative if it is not a regular file.
type Object struct {
	Name string
	Size int64
}

// Session is the right to change a Store. Once that is lost, its calls fail with ErrBusy.
type Session interface {
	Create(name string) (Upload, error)
	// Delete accepts a file that is missing.
	Delete(name string) error
	// KeepOwner has root give its new files to the owner of the location's newest file, who could otherwise not
	// continue the backup. Without such a file and with orDirectory, the owner is that of the directory or, if
	// Lock has created that, of its parent. It does nothing for other users, and in an object store.
	KeepOwner(orDirectory bool) error
	Close() error
}

// Upload is a file that readers cannot see yet.
type Upload interface {
	io.Writer
	// Commit makes the file durable and visible, and never replaces another. Errors: ErrBusy if the name is taken.
	Commit() error
	// Discard removes what is unfinished. It also follows Commit.
	Discard()
}

// Opener returns the store at a path or URL. Its reads fail once the context has ended.
type Opener func(ctx context.Context, url string) (Store, error)

// Location is a store and the keys of its backups.
type Location struct {
	Store Store
	// Recipients, unless empty, are those to whom new files are encrypted.
	Recipients Recipients
	// Identities decrypt versions and users. Nothing else needs them.
	Identities Identities
	// Interval is recorded in new files; see Summary.
	Interval time.Duration
	// Random is the source of backup IDs. The default is crypto/rand.
	Random io.Reader
}

var (
	schemePattern = regexp.MustCompile(`^[A-Za-z][A-Za-z0-9+.-]*://`)
	bucketPattern = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{1,61}[A-Za-z0-9]$`)
	// A prefix cannot hold the separators of credentials or of a query.
	prefixPattern = regexp.MustCompile(`^[^@?#\pC]*$`)
)

// maxPrefixBytes leaves space for a file's name in S3's 1,024 bytes.
const maxPrefixBytes = 900

// IsURL reports whether a location is a URL rather than a path.
func IsURL(s string) bool { return schemePattern.MatchString(s) }

// CheckURL checks the syntax of a path or URL. Its errors do not quote the text, which may hold a
// secret.
func CheckURL(url string) (err error) {
	switch {
	case url == "":
		err = errors.New("the backup location is empty")
	case IsURL(url):
		_, _, err = SplitURL(url)
	case strings.HasPrefix(strings.ToLower(url), "s3:"):
		err = errors.New("a backup URL must have the form s3://bucket/prefix")
	}
	return err
}

// SplitURL splits s3://bucket/prefix. The prefix is empty or ends with a slash. It is taken
// literally, without percent-decoding. Errors are as for CheckURL.
func SplitURL(url string) (bucket, prefix string, _ error) {
	rest, ok := strings.CutPrefix(url, "s3://")
	bucket, prefix, _ = strings.Cut(rest, "/")
	if prefix = strings.TrimRight(prefix, "/"); prefix != "" {
		prefix += "/"
	}
	switch segments := "/" + prefix; {
	case !ok:
		return "", "", errors.New("a backup location must be a directory or s3://bucket/prefix; set AWS_ENDPOINT_URL_S3 for another server than Amazon's")
	case strings.ContainsAny(rest, "@?#") || strings.Contains(bucket, ":"):
		return "", "", errors.New("a backup URL must not hold credentials, a port or a query; set AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_ENDPOINT_URL_S3 instead")
	case !bucketPattern.MatchString(bucket):
		return "", "", errors.New("the bucket of a backup URL must have 3 to 63 letters, digits, dots, hyphens or underscores")
	case len(prefix) > maxPrefixBytes || !prefixPattern.MatchString(prefix) || strings.ToValidUTF8(prefix, "") != prefix ||
		strings.Contains(segments, "//") || strings.Contains(segments, "/./") || strings.Contains(segments, "/../"):
		return "", "", errors.New(`the prefix of a backup URL must be printable text of at most 900 bytes, without an empty, "." or ".." segment`)
	}
	return bucket, prefix, nil
}
