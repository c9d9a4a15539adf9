package s3

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"io/fs"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"golang.org/x/sync/errgroup"

	"github.com/hawser-kv/hawser/backup/archive"
)

const (
	defaultPartBytes = 8 << 20
	// The first equalParts parts have one size. Some servers accept only equal parts.
	equalParts = 5000
	// These are S3's limits.
	minPartBytes, maxParts = 5 << 20, 10_000
	// A file ends with its SHA-256, so its last tailBytes identify it.
	tailBytes = sha256.Size
)

// partSizes says how large the parts of an upload are.
type partSizes struct {
	first int
	// fixed is true if they must not grow.
	fixed bool
}

// next returns the size of the next part. After equalParts, each adds a thousandth to the file, which
// by default reaches 4 TiB within maxParts.
func (p partSizes) next(parts int, sent int64) int {
	if parts < equalParts || p.fixed {
		return p.first
	}
	return int(min(sent/1000, 1<<31-1))
}

// contentMD5 lets the server reject altered content. Over TLS the signature does not cover it.
func contentMD5(content []byte) *string {
	digest := md5.Sum(content)
	return new(base64.StdEncoding.EncodeToString(digest[:]))
}

// put returns the new ETag, without quotes.
func (s *store) put(ctx context.Context, name string, content []byte, when condition, option func(*s3.Options)) (string, error) {
	out, err := s.client.PutObject(ctx, &s3.PutObjectInput{
		Bucket: &s.bucket, Key: s.key(name), Body: bytes.NewReader(content), ContentMD5: contentMD5(content),
		IfMatch: when.ifMatch, IfNoneMatch: when.ifNoneMatch, ServerSideEncryption: s.encryption.method, SSEKMSKeyId: s.encryption.kmsKey,
	}, option)
	if err != nil {
		return "", err
	}
	return bareETag(out.ETag), nil
}

// upload sends one part while the next is filled. A file that fits in one part is a single request.
type upload struct {
	session *session
	// multipart has no ID until a part is full, and none after the commit.
	multipart
	filling, sending []byte
	// parts are those that were sent, or are being sent. sent is their size.
	parts []types.CompletedPart
	sent  int64
	// tail is the end of all that was written.
	tail []byte
	// sender sends the last part.
	sender errgroup.Group
	// err is the first failure.
	err error
}

func (u *upload) Write(b []byte) (int, error) {
	for rest := b; len(rest) > 0 && u.err == nil; {
		if room := u.session.store.parts.next(len(u.parts), u.sent) - len(u.filling); room > 0 {
			n := min(room, len(rest))
			u.filling, rest = append(u.filling, rest[:n]...), rest[n:]
		} else {
			u.err = u.sendPart()
		}
	}
	if u.err != nil {
		return 0, u.err
	}
	u.tail = append(u.tail, b[max(len(b)-tailBytes, 0):]...)
	u.tail = u.tail[max(len(u.tail)-tailBytes, 0):]
	return len(b), nil
}

func (u *upload) sendPart() error {
	s := u.session.store
	if err := u.sender.Wait(); err != nil {
		return err
	} else if len(u.parts) == maxParts {
		return fmt.Errorf("%s is too large for %d parts; raise AWS_S3_PART_SIZE", u.name, maxParts)
	}
	if u.id == "" {
		if err := u.begin(); err != nil {
			return s.failure("write", u.name, err)
		}
	}
	u.sent += int64(len(u.filling))
	u.filling, u.sending = u.sending[:0], u.filling
	u.parts = append(u.parts, types.CompletedPart{PartNumber: new(int32(len(u.parts) + 1))})
	part, content := &u.parts[len(u.parts)-1], u.sending
	u.sender.Go(func() error {
		out, err := s.client.UploadPart(s.ctx, &s3.UploadPartInput{
			Bucket: &s.bucket, Key: s.key(u.name), UploadId: &u.id, PartNumber: part.PartNumber, Body: bytes.NewReader(content), ContentMD5: contentMD5(content),
		})
		if err == nil {
			part.ETag = out.ETag
		} else if isAborted(err) { // The next holder of the lock may have done that.
			err = cmp.Or(u.session.lock.check(s.ctx), err)
		}
		return s.failure("write", u.name, err)
	})
	return nil
}

// begin creates the multipart upload.
func (u *upload) begin() error {
	s := u.session.store
	out, err := s.client.CreateMultipartUpload(s.ctx, &s3.CreateMultipartUploadInput{
		Bucket: &s.bucket, Key: s.key(u.name), ServerSideEncryption: s.encryption.method, SSEKMSKeyId: s.encryption.kmsKey,
	})
	if err != nil {
		return err
	} else if u.id = aws.ToString(out.UploadId); u.id == "" {
		return foreignAnswer("it begins an upload without an ID")
	}
	return nil
}

// complete joins the parts, unless the object exists.
func (u *upload) complete(option func(*s3.Options)) error {
	s := u.session.store
	out, err := s.client.CompleteMultipartUpload(s.ctx, &s3.CompleteMultipartUploadInput{
		Bucket: &s.bucket, Key: s.key(u.name), UploadId: &u.id, MultipartUpload: &types.CompletedMultipartUpload{Parts: u.parts}, IfNoneMatch: ifAbsent.ifNoneMatch,
	}, option)
	if err == nil && out.Bucket == nil && out.ETag == nil {
		return foreignAnswer("it confirms an upload without a result")
	}
	return err
}

func (u *upload) Commit() error {
	s := u.session.store
	if u.err == nil && u.id != "" {
		if u.err = u.sendPart(); u.err == nil {
			u.err = u.sender.Wait()
		}
	}
	if u.err != nil {
		return u.err
	}
	var err error
	locked := guardedBy(u.session.lock.check)
	if u.id == "" {
		_, err = s.put(s.ctx, u.name, u.filling, ifAbsent, locked)
	} else {
		err = u.complete(locked)
	}
	if failedCondition(err) || isAborted(err) {
		return u.checkStored(err)
	} else if err == nil {
		u.id = ""
	}
	return s.failure("write", u.name, err)
}

// checkStored accepts a refused commit if an attempt whose answer was lost has stored the file.
func (u *upload) checkStored(refusal error) error {
	s, want := u.session.store, u.tail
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
	_ = u.sender.Wait() // A part that arrives after the abort would stay.
	if u.id != "" {
		u.session.abort(u.multipart)
	}
	u.id, u.filling, u.sending, u.err = "", nil, nil, fs.ErrClosed
}
