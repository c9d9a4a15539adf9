package s3server

import (
	"bytes"
	"crypto/md5"
	"crypto/rand"
	"encoding/xml"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
)

// pageKeys is small, so that short listings have several pages.
const pageKeys = 50

// Fake runs an imitation of S3 in the test's process. It checks access keys, but no signatures.
func Fake(t testing.TB) *Server {
	return serve(t, &fake{objects: make(map[string]object), uploads: make(map[string]*upload)})
}

type fake struct {
	mu      sync.Mutex
	objects map[string]object
	uploads map[string]*upload
}

type object struct {
	content  []byte
	etag     string
	modified time.Time
}

type upload struct {
	key   string
	parts map[int][]byte
}

// Refuse answers with an error of S3.
func Refuse(w http.ResponseWriter, status int, code, message string) {
	w.WriteHeader(status)
	fmt.Fprintf(w, "<Error><Code>%s</Code><Message>%s</Message></Error>", code, escape(message))
}

func escape(text string) string {
	var b strings.Builder
	_ = xml.EscapeText(&b, []byte(text)) // A builder never fails.
	return b.String()
}

func (f *fake) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return
	}
	bucket, key, _ := strings.Cut(r.URL.Path[1:], "/")
	signed := func(id string) bool { return strings.Contains(r.Header.Get("Authorization"), "Credential="+id+"/") }
	switch {
	case !signed(AccessKey) && !signed(ReadOnlyKey):
		Refuse(w, http.StatusForbidden, "InvalidAccessKeyId", "unknown key")
	case bucket != Bucket:
		Refuse(w, http.StatusNotFound, "NoSuchBucket", "unknown bucket")
	case r.Method != http.MethodGet && !signed(AccessKey):
		Refuse(w, http.StatusForbidden, "AccessDenied", "read only")
	case key == "":
		f.list(w, r)
	case r.Method == http.MethodGet:
		f.get(w, r, key)
	default:
		f.change(w, r, key, body)
	}
}

func (f *fake) get(w http.ResponseWriter, r *http.Request, key string) {
	f.mu.Lock()
	o, found := f.objects[key]
	f.mu.Unlock()
	if !found {
		Refuse(w, http.StatusNotFound, "NoSuchKey", "unknown object")
		return
	}
	w.Header().Set("ETag", o.etag)
	http.ServeContent(w, r, "", o.modified, bytes.NewReader(o.content))
}

func (f *fake) list(w http.ResponseWriter, r *http.Request) {
	f.mu.Lock()
	defer f.mu.Unlock()
	query := r.URL.Query()
	if query.Has("uploads") {
		fmt.Fprint(w, "<ListMultipartUploadsResult>")
		for id, u := range f.uploads {
			if strings.HasPrefix(u.key, query.Get("prefix")) {
				fmt.Fprintf(w, "<Upload><Key>%s</Key><UploadId>%s</UploadId></Upload>", escape(u.key), id)
			}
		}
		fmt.Fprint(w, "</ListMultipartUploadsResult>")
		return
	}
	keys := slices.DeleteFunc(slices.Sorted(maps.Keys(f.objects)), func(key string) bool {
		return !strings.HasPrefix(key, query.Get("prefix")) || key <= max(query.Get("start-after"), query.Get("continuation-token"))
	})
	fmt.Fprint(w, "<ListBucketResult>")
	if len(keys) > pageKeys {
		keys = keys[:pageKeys]
		fmt.Fprintf(w, "<IsTruncated>true</IsTruncated><NextContinuationToken>%s</NextContinuationToken>", escape(keys[pageKeys-1]))
	}
	for _, key := range keys {
		fmt.Fprintf(w, "<Contents><Key>%s</Key><Size>%d</Size></Contents>", escape(key), len(f.objects[key].content))
	}
	fmt.Fprint(w, "</ListBucketResult>")
}

func (f *fake) change(w http.ResponseWriter, r *http.Request, key string, body []byte) {
	f.mu.Lock()
	defer f.mu.Unlock()
	query := r.URL.Query()
	id := query.Get("uploadId")
	old, exists := f.objects[key]
	switch u, match := f.uploads[id], r.Header.Get("If-Match"); {
	case query.Has("uploads"):
		id = rand.Text()
		f.uploads[id] = &upload{key, make(map[int][]byte)}
		fmt.Fprintf(w, "<InitiateMultipartUploadResult><UploadId>%s</UploadId></InitiateMultipartUploadResult>", id)
	case id != "" && u == nil:
		Refuse(w, http.StatusNotFound, "NoSuchUpload", "unknown upload")
	case r.Method == http.MethodDelete:
		if delete(f.uploads, id); id == "" {
			delete(f.objects, key)
		}
		w.WriteHeader(http.StatusNoContent)
	case u != nil && r.Method == http.MethodPut:
		number, _ := strconv.Atoi(query.Get("partNumber"))
		u.parts[number] = body
		w.Header().Set("ETag", `"part"`)
	case match != "" && match != old.etag && `"`+match+`"` != old.etag, exists && r.Header.Get("If-None-Match") == "*":
		Refuse(w, http.StatusPreconditionFailed, "PreconditionFailed", "the condition does not hold")
	default:
		if u != nil {
			body = nil
			for _, number := range slices.Sorted(maps.Keys(u.parts)) {
				body = append(body, u.parts[number]...)
			}
			delete(f.uploads, id)
		}
		f.objects[key] = object{body, fmt.Sprintf(`"%x"`, md5.Sum(body)), time.Now()}
		if w.Header().Set("ETag", f.objects[key].etag); u != nil {
			fmt.Fprintf(w, "<CompleteMultipartUploadResult><Bucket>%s</Bucket></CompleteMultipartUploadResult>", Bucket)
		}
	}
}
