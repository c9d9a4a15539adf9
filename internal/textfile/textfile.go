// Package textfile reads the text files that users give. Windows tools begin them with a byte order
// mark, and some write UTF-16. It never guesses an encoding, or replaces an invalid byte.
package textfile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// NewReader removes a byte order mark, and converts UTF-16 that has one to UTF-8. Invalid UTF-16 is
// an error. All other bytes pass unchanged, valid or not.
func NewReader(r io.Reader) io.Reader {
	return transform.NewReader(r, lossless{unicode.BOMOverride(transform.Nop)})
}

// Read returns the text of a file, as NewReader does. It refuses more than maxBytes.
func Read(path string, maxBytes int) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	text, err := io.ReadAll(io.LimitReader(NewReader(file), int64(maxBytes)+1))
	if errors.Is(err, errInvalid) {
		return nil, fmt.Errorf("%s: %w", path, err)
	} else if len(text) > maxBytes {
		return nil, fmt.Errorf("%s has more than %d bytes; check that it is the right file", path, maxBytes)
	}
	return text, err
}

var errInvalid = errors.New("the UTF-16 text has an invalid character; save it as UTF-8")

// lossless fails where a decoder writes the replacement character, which would silently alter a key.
type lossless struct{ transform.Transformer }

func (t lossless) Transform(dst, src []byte, atEOF bool) (written, read int, err error) {
	written, read, err = t.Transformer.Transform(dst, src, atEOF)
	if copied := bytes.HasSuffix(src[:read], dst[:written]); !copied && bytes.ContainsRune(dst[:written], utf8.RuneError) {
		return 0, 0, errInvalid
	}
	return written, read, err
}
