package s3

import (
	"bytes"
	"context"
	"crypto/md5"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"

	"github.com/minio/minio-go/v7"

	"github.com/hawser-kv/hawser/backup/archive"
)

const (
	// The first equalParts parts have minPartBytes. Some servers accept only equal parts.
	minPartBytes, equalParts = 8 << 20, 5000
	// maxParts is S3's limit.
	maxParts = 10_000
	// A file ends with its SHA-256, so its last tailBytes identify it.
	tailBytes = sha256.Size
)

// partBytes returns the size of the next part. After equalParts, each adds a thousandth to the file,
// which reaches 4 TiB within maxParts.
func partBytes(parts int, sent int64) int {
	if parts < equalParts {
		return minPartBytes
	}
	return int(min(sent/1000, 1<<31-1))
}

// checksums let the server reject altered content. Over TLS the signature need not cover it.
func (s *store) checksums(content []byte) (md5Base64, sha256Hex string) {
	digest := md5.Sum(content)
	if strings.HasPrefix(s.endpoint, "http:") {
		signed := sha256.Sum256(content)
		sha256Hex = hex.EncodeToString(signed[:])
	}
	return base64.StdEncoding.EncodeToString(digest[:]), sha256Hex
}

// putOptions require the given ETag, or that there is no object if it is empty.
func putOptions(etag string) minio.PutObjectOptions {
	opts := minio.PutObjectOptions{DisableContentSha256: true} // No chunked signatures.
	if etag == "" {
		opts.SetMatchETagExcept("*")
	} else {
		opts.SetMatchETag(etag)
	}
	return opts
}

// put returns the new ETag. etag is as for putOptions.
func (s *store) put(ctx context.Context, name string, content []byte, etag string) (string, error) {
	digest, signed := s.checksums(content)
	info, err := s.client.PutObject(ctx, s.bucket, s.prefix+name, bytes.NewReader(content), int64(len(content)), digest, signed, putOptions(etag))
	return info.ETag, err
}

// upload sends one part while the next is filled. A file that fits in one part is a single request.
type upload struct {
	session *session
	// multipart has no ID until a part is full, and none after the commit.
	multipart
	filling, sending []byte
	// parts are those that were sent, or are being sent. sent is their size.
	parts []minio.CompletePart
	sent  int64
	// tail is the end of the parts.
	tail []byte
	// result is nil unless a part is being sent.
	result chan error
	// err is the first failure.
	err error
}

func (u *upload) Write(b []byte) (int, error) {
	for rest := b; len(rest) > 0 && u.err == nil; {
		if room := partBytes(len(u.parts), u.sent) - len(u.filling); room > 0 {
			n := min(room, len(rest))
			u.filling, rest = append(u.filling, rest[:n]...), rest[n:]
		} else {
			u.err = u.sendPart()
		}
	}
	if u.err != nil {
		return 0, u.err
	}
	return len(b), nil
}

func (u *upload) wait() (err error) {
	if u.result != nil {
		err, u.result = <-u.result, nil
	}
	return err
}

func (u *upload) sendPart() error {
	s := u.session.store
	if err := u.wait(); err != nil {
		return err
	} else if len(u.parts) == maxParts {
		return fmt.Errorf("%s is too large for an object store", u.name)
	}
	if u.id == "" {
		err := s.retry("write", u.name, func(ctx context.Context) (err error) {
			u.id, err = s.client.NewMultipartUpload(ctx, s.bucket, s.prefix+u.name, minio.PutObjectOptions{})
			return err
		})
		if err != nil {
			return err
		}
	}
	u.tail, u.sent = u.lastBytes(), u.sent+int64(len(u.filling))
	u.filling, u.sending = u.sending[:0], u.filling
	u.parts, u.result = append(u.parts, minio.CompletePart{PartNumber: len(u.parts) + 1}), make(chan error, 1)
	go func(part *minio.CompletePart, content []byte, result chan<- error) {
		opts := minio.PutObjectPartOptions{DisableContentSha256: true}
		opts.Md5Base64, opts.Sha256Hex = s.checksums(content)
		result <- s.retry("write", u.name, func(ctx context.Context) error {
			done, err := s.client.PutObjectPart(ctx, s.bucket, s.prefix+u.name, u.id, part.PartNumber, bytes.NewReader(content), int64(len(content)), opts)
			if part.ETag = done.ETag; responseOf(err).Code == minio.NoSuchUpload {
				if lost := u.session.lock.renew(ctx, 0); lost != nil {
					return lost // The next holder has aborted the upload.
				}
			}
			return err
		})
	}(&u.parts[len(u.parts)-1], u.sending, u.result)
	return nil
}

// lastBytes returns the end of all that was written.
func (u *upload) lastBytes() []byte {
	tail := append(bytes.Clone(u.tail), u.filling[max(len(u.filling)-tailBytes, 0):]...)
	return tail[max(len(tail)-tailBytes, 0):]
}

func (u *upload) Commit(name string) error {
	s := u.session.store
	if name != u.name {
		return fmt.Errorf("the upload of %s cannot become %s", u.name, name)
	}
	if u.err == nil && u.id != "" {
		if u.err = u.sendPart(); u.err == nil {
			u.err = u.wait()
		}
	}
	if u.err != nil {
		return u.err
	}
	var refusal error
	err := s.retry("write", name, func(ctx context.Context) error {
		err := u.session.lock.renew(ctx, 0)
		if err != nil {
			return err
		} else if u.id == "" {
			_, err = s.put(ctx, name, u.filling, "")
		} else {
			_, err = s.client.CompleteMultipartUpload(ctx, s.bucket, s.prefix+name, u.id, u.parts, putOptions(""))
		}
		if failedCondition(err) || responseOf(err).Code == minio.NoSuchUpload {
			refusal = err
			return nil
		}
		return err
	})
	if err == nil && refusal != nil {
		return u.checkStored(refusal)
	} else if err == nil {
		u.id = ""
	}
	return err
}

// checkStored accepts a refused commit if an attempt whose answer was lost has stored the file.
func (u *upload) checkStored(refusal error) error {
	s, want := u.session.store, u.lastBytes()
	r, err := s.Open(u.name, u.sent+int64(len(u.filling)-len(want)), int64(len(want))+1)
	if errors.Is(err, fs.ErrNotExist) {
		return s.explain(nil, "write", u.name, refusal)
	} else if err != nil {
		return err
	}
	defer r.Close()
	got, err := io.ReadAll(r)
	if err == nil && !bytes.Equal(got, want) {
		return fmt.Errorf("%s: %w", s, archive.ErrBusy)
	}
	return err
}

func (u *upload) Discard() {
	_ = u.wait() // A part that arrives after the abort would stay.
	if u.id != "" {
		u.session.abort(u.multipart)
	}
	u.id, u.filling, u.sending, u.err = "", nil, nil, fs.ErrClosed
}
