package main

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"os"
	"unicode"
	"unicode/utf8"

	"github.com/hawser-kv/hawser/internal/textfile"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// maxKeyLine bounds a line of a keys file; a key is at most a request long.
const maxKeyLine = 4 << 20

// readKeys returns the keys in a file, or in standard input for "-". It removes what editors
// add. White space around a key may be intended, so it is an error unless the keys are encoded.
func readKeys(a *app, path string, format keyFormat) ([][]byte, error) {
	r := a.stdin
	if path != "-" {
		f, err := os.Open(path)
		if err != nil {
			return nil, err
		}
		defer f.Close()
		r = f
	}
	lines := bufio.NewScanner(textfile.NewReader(r))
	lines.Buffer(nil, maxKeyLine)
	lines.Split(scanLines)
	var keys [][]byte
	number, warned := 1, false
	for ; lines.Scan(); number++ {
		key, err := parseKeyLine(lines.Bytes(), format)
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", number, err)
		}
		if len(key) == 0 {
			continue
		}
		if format == keysByDefault && !warned && bytes.ContainsAny(key[:1], `#"'`) {
			warned = true
			fmt.Fprintf(a.stderr, "Warning: --keys-file: line %d: %s is used as it stands; keys files have no comments, and no quoting without --key-format quoted\n",
				number, adminpb.KeyText(key))
		}
		keys = append(keys, key)
	}
	if errors.Is(lines.Err(), bufio.ErrTooLong) {
		return nil, fmt.Errorf("line %d: longer than %d bytes; put one key on each line", number, maxKeyLine)
	}
	return keys, lines.Err()
}

// scanLines splits at LF, CRLF and CR.
func scanLines(data []byte, atEOF bool) (advance int, line []byte, err error) {
	i := bytes.IndexAny(data, "\r\n")
	switch {
	case i < 0 && atEOF && len(data) > 0:
		return len(data), data, nil
	case i < 0, data[i] == '\r' && i+1 == len(data) && !atEOF:
		return 0, nil, nil
	case bytes.HasPrefix(data[i:], []byte("\r\n")):
		return i + 2, data[:i], nil
	}
	return i + 1, data[:i], nil
}

// parseKeyLine returns the key on a line, nil if the line is blank.
func parseKeyLine(line []byte, format keyFormat) ([]byte, error) {
	const byteOrderMark, dosEndOfFile = "\ufeff", "\x1a"
	line = bytes.TrimLeft(line, byteOrderMark)
	visible := bytes.TrimFunc(line, isInvisible)
	switch {
	case len(visible) == 0, string(visible) == dosEndOfFile:
		return nil, nil
	case bytes.IndexByte(line, 0) >= 0:
		return nil, errors.New("has a zero byte; save the file as UTF-8, or use --hex for binary keys")
	case format.isEncoded(), len(visible) == len(line):
		return format.decode(string(visible))
	}
	where := "begins"
	r, _ := utf8.DecodeRune(line)
	if !isInvisible(r) {
		where = "ends"
		r, _ = utf8.DecodeLastRune(line)
	}
	return nil, fmt.Errorf("%s %s with white space or an invisible character (%U); remove it, or use --hex if it is part of the key",
		adminpb.KeyText(line), where, r)
}

func isInvisible(r rune) bool { return unicode.IsSpace(r) || unicode.Is(unicode.Cf, r) }
