package textfile

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"
)

func TestReader(t *testing.T) {
	const invalid = "(invalid)"
	long := strings.Repeat("a\x00=\xd8\x00\xde", 5000) // Some pairs of surrogates straddle two buffers.
	for content, want := range map[string]string{
		"": "", "a": "a", "\ufeff": "", "\ufeffé": "é",
		"\xff\xfe\xe9\x00\n\x00": "é\n", "\xfe\xff\x00\xe9": "é", "\xff\xfe" + long: strings.Repeat("a😀", 5000),
		"\xe9\xff\ufffd": "\xe9\xff\ufffd", "\ufeff\xe9\ufffd": "\xe9\ufffd",
		"\xff\xfea\x00b": invalid, "\xff\xfe=\xd8a\x00": invalid, "\xff\xfe" + long + "\x00\xde": invalid,
	} {
		for _, r := range []io.Reader{strings.NewReader(content), iotest.OneByteReader(strings.NewReader(content))} {
			text, err := io.ReadAll(NewReader(r))
			if errors.Is(err, errInvalid) {
				text = []byte(invalid)
			} else if err != nil {
				t.Fatal(err)
			}
			if string(text) != want {
				t.Errorf("%.30q: got %.30q, want %.30q", content, text, want)
			}
		}
	}
}

func TestReadIsBounded(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte("\ufeffabc"), 0o600); err != nil {
		t.Fatal(err)
	}
	if text, err := Read(path, 3); string(text) != "abc" || err != nil {
		t.Errorf("got %q, %v", text, err)
	}
	if _, err := Read(path, 2); err == nil || !strings.Contains(err.Error(), "more than 2 bytes") {
		t.Errorf("got %v", err)
	}
}
