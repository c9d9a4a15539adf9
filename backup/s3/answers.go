package s3

import (
	"bufio"
	"bytes"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
)

// maxListingBytes is far above a page of 1,000 keys.
const maxListingBytes = 16 << 20

// foreignAnswer is a success that is no answer to the request: a console, a login page or a proxy
// has sent it, or a server that expects the bucket elsewhere in the URL.
type foreignAnswer string

func (a foreignAnswer) Error() string { return "the answer is not S3's: " + string(a) }

// checkedClient turns foreign answers into errors. The SDK would take any XML or HTML for an empty
// listing, and any success for a stored object. It follows no redirection, so data goes to no other server.
type checkedClient struct {
	next   http.RoundTripper
	bucket string
}

func (t checkedClient) Do(r *http.Request) (*http.Response, error) {
	response, err := t.next.RoundTrip(r)
	if err != nil || response.StatusCode/100 != 2 {
		return response, err
	}
	whole, section := response.StatusCode != http.StatusPartialContent, r.Header.Get("Range")
	switch query := r.URL.Query(); {
	case query.Has("list-type"):
		err = t.checkListing(response)
	case r.Method == http.MethodPut && response.Header.Get("ETag") == "":
		err = foreignAnswer("it confirms a write without an ETag")
	case r.Method == http.MethodGet && len(query) == 0 && response.Header.Get("Last-Modified") == "",
		whole && section != "" && strings.HasPrefix(response.Header.Get("Content-Type"), "text/html"):
		err = foreignAnswer("it is not an object")
	case whole && section != "" && !strings.HasPrefix(section, "bytes=0-"):
		err = foreignAnswer("it ignores the requested range")
	case r.Method == http.MethodGet && len(query) == 0:
		err = readAhead(response)
	}
	if err != nil {
		_ = response.Body.Close()
		return nil, err
	}
	return response, nil
}

// readAhead makes the first bytes of an object part of the request, so the SDK retries if they do not arrive. It retries
// nothing once it has returned a body.
func readAhead(response *http.Response) error {
	body := bufio.NewReaderSize(response.Body, maxLockBytes)
	_, err := body.Peek(maxLockBytes)
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	response.Body = struct {
		io.Reader
		io.Closer
	}{body, response.Body}
	return nil
}

func (t checkedClient) checkListing(response *http.Response) error {
	body, err := io.ReadAll(io.LimitReader(response.Body, maxListingBytes))
	if err != nil {
		return err
	}
	_ = response.Body.Close()
	response.Body = io.NopCloser(bytes.NewReader(body))
	var page struct {
		XMLName  xml.Name
		Name     string
		Contents []struct{}
	}
	err = xml.Unmarshal(body, &page)
	switch root := page.XMLName.Local; {
	case root == "Error": // The client reads it, given a status that it takes for one.
		response.StatusCode = http.StatusBadRequest
	case root == "ListAllMyBucketsResult":
		return foreignAnswer("it lists buckets, not objects, so AWS_S3_FORCE_PATH_STYLE may have to be true")
	case err != nil || root != "ListBucketResult" && root != "ListObjectsV2Output" && root != "ListBucketV2Result":
		return foreignAnswer(fmt.Sprintf("it is not a listing, and has the type %.50q", response.Header.Get("Content-Type")))
	// The alias of an access point gives the name of its bucket.
	case len(page.Contents) == 0 && page.Name != "" && page.Name != t.bucket && !strings.HasSuffix(t.bucket, "-s3alias"):
		return foreignAnswer(fmt.Sprintf("it lists the bucket %.70q", page.Name))
	}
	return nil
}
