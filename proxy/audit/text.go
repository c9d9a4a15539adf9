package audit

import (
	"crypto/sha256"
	"fmt"
	"strconv"
	"strings"
)

// The bytes that a record shows of a key, and of a name or an error.
const (
	maxKeyBytes  = 1024
	maxNameBytes = 256
)

// KeyText returns a key as printable text from which it can be recovered: a Go string literal
// without its quotes. A long key is cut, and ends with its length and the start of its SHA-256.
func KeyText(key []byte) string { return text(key, maxKeyBytes) }

func nameText(name string) string { return text([]byte(name), maxNameBytes) }

func text(b []byte, limit int) string {
	quoted := strconv.Quote(string(b[:min(len(b), limit)]))
	quoted = quoted[1 : len(quoted)-1]
	if len(b) <= limit {
		return quoted
	}
	// No escape is a backslash and a dot, so no other key has this text.
	sum := sha256.Sum256(b)
	return fmt.Sprintf(`%s\...(%d bytes, sha256 %x)`, quoted, len(b), sum[:8])
}

// jsonBytes returns the size in JSON of a result of text.
func jsonBytes(s string) int { return len(s) + strings.Count(s, `\`) + strings.Count(s, `"`) }

// ParseText returns the key or name that a record shows, or its beginning if it was cut.
func ParseText(shown string) (text string, cut bool) {
	if !strings.Contains(shown, `\`) {
		return shown, false
	}
	text, err := strconv.Unquote(`"` + shown + `"`)
	if cut = err != nil; cut {
		beginning := shown[:max(strings.LastIndex(shown, `\...(`), 0)]
		text, _ = strconv.Unquote(`"` + beginning + `"`) // Every key begins with the empty text.
	}
	return text, cut
}
