// Package s3 keeps backups in Amazon S3 or a compatible object store: credentials, errors, uploads and the lock. Its
// configuration comes from the environment of the process and from AWS's shared files. It never replaces a file, and
// cmd/node must not import it.
package s3

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/hawser-kv/hawser/backup/archive"
)

// readers is the number of files that are read at once.
const readers = 16

// store is the objects directly under one prefix.
type store struct {
	ctx            context.Context
	client         *s3.Client
	credentials    *credentialSource
	bucket, prefix string
	// endpoint has no credentials.
	endpoint string
	// attempts is 0 if the retries of a request are bounded by time.
	attempts   int
	parts      partSizes
	encryption encryption
	opener     *Opener
}

// maxAbandoned is far above the locks that a process can abandon before the first has expired.
const maxAbandoned = 64

// Opener opens stores that take over each other's locks at once if an outage has prevented their
// release. The zero value is ready for concurrent use.
type Opener struct {
	// Lifetime, unless nil, closes the connections of all stores when it ends.
	Lifetime context.Context

	mu sync.Mutex
	// owners are those of the locks that may still be on a server, and that nobody uses.
	owners []string
}

func (o *Opener) abandon(owner string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.owners = append(o.owners[max(len(o.owners)-maxAbandoned, 0):], owner)
}

func (o *Opener) abandoned(owner string) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Contains(o.owners, owner)
}

// Open is an archive.Opener of s3://bucket/prefix, and of directories. It sends no request.
func (o *Opener) Open(ctx context.Context, url string) (archive.Store, error) {
	if !archive.IsURL(url) {
		return archive.OpenDirectory(ctx, url)
	}
	bucket, prefix, err := archive.SplitURL(url)
	if err != nil {
		return nil, err
	}
	s := &store{ctx: ctx, bucket: bucket, prefix: prefix, opener: o}
	if err := s.configure(); err != nil {
		return nil, err
	}
	return s, nil
}

func (s *store) String() string { return strings.TrimSuffix("s3://"+s.bucket+"/"+s.prefix, "/") }

func (s *store) key(name string) *string { return new(s.prefix + name) }

// differ reports whether two fields of the SDK differ. A missing one is empty.
func differ(a, b *string) bool { return aws.ToString(a) != aws.ToString(b) }

func (s *store) List(text string) (objects []archive.Object, _ error) {
	input := &s3.ListObjectsV2Input{Bucket: &s.bucket, Prefix: &s.prefix, Delimiter: new("/")}
	if text != "" {
		input.StartAfter = s.key(text)
	}
	for more := true; more; {
		page, err := s.client.ListObjectsV2(s.ctx, input)
		if err != nil {
			return nil, s.failure("list", "", err)
		}
		for _, o := range page.Contents {
			name, inside := strings.CutPrefix(aws.ToString(o.Key), s.prefix)
			if !inside && !strings.HasSuffix(name, "/") {
				return nil, s.failure("list", "", foreignAnswer("it lists keys outside the prefix"))
			}
			// A name with a slash is of another location. Some servers ignore start-after.
			if !strings.Contains(name, "/") && name > text && strings.HasSuffix(name, ".hbk") {
				objects = append(objects, archive.Object{Name: name, Size: aws.ToInt64(o.Size)})
			}
		}
		// The SDK's paginator would take such a page for the last one.
		next := page.NextContinuationToken
		more = aws.ToBool(page.IsTruncated)
		if more && (aws.ToString(next) == "" || !differ(next, input.ContinuationToken)) {
			return nil, s.failure("list", "", foreignAnswer("its listing is incomplete, and has no next page"))
		}
		input.ContinuationToken = next
	}
	slices.SortFunc(objects, func(a, b archive.Object) int { return strings.Compare(a.Name, b.Name) })
	return slices.Compact(objects), nil
}

func (s *store) Each(n int, read func(i int)) {
	var all sync.WaitGroup
	for first := range min(n, readers) {
		all.Go(func() {
			for i := first; i < n; i += readers {
				read(i)
			}
		})
	}
	all.Wait()
}

func (s *store) Open(name string, offset, length int64) (io.ReadCloser, error) {
	r := &reader{store: s, name: name, offset: offset, end: offset + length}
	if err := r.request(); err != nil {
		return nil, err
	}
	return r, nil
}

// reader continues where it was after a broken connection.
type reader struct {
	store       *store
	name        string
	offset, end int64
	// body is nil after a failure.
	body io.ReadCloser
}

// request asks for the rest of the section.
func (r *reader) request() error {
	if r.offset >= r.end {
		r.body = http.NoBody
		return nil
	}
	s := r.store
	out, err := s.client.GetObject(s.ctx, &s3.GetObjectInput{Bucket: &s.bucket, Key: s.key(r.name), Range: new(fmt.Sprintf("bytes=%d-%d", r.offset, r.end-1))})
	if err == nil {
		r.body = out.Body
	} else if responseOf(err).status == http.StatusRequestedRangeNotSatisfiable {
		r.body, err = http.NoBody, nil // The object is shorter.
	}
	return s.failure("read", r.name, err)
}

// Read asks again when a body breaks off. Each request gains some bytes or fails, because of readAhead.
func (r *reader) Read(b []byte) (int, error) {
	for {
		if r.body == nil {
			if err := r.request(); err != nil {
				return 0, err
			}
		}
		n, err := r.body.Read(b)
		r.offset += int64(n)
		if err == nil || errors.Is(err, io.EOF) {
			return n, err
		}
		_ = r.Close() // It has failed already.
		if n > 0 {
			return n, nil
		}
	}
}

func (r *reader) Close() (err error) {
	if r.body != nil {
		err, r.body = r.body.Close(), nil
	}
	return err
}
