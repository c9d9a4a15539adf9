package records

import (
	"bufio"
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"unicode/utf8"

	"github.com/go-json-experiment/json/jsontext"
)

// AppendLine appends a record as a line of JSON. A key or value that is not UTF-8 is in base64, under another name.
func AppendLine(line, key, value []byte) []byte {
	line = appendField(append(line, `{"key`...), key)
	line = appendField(append(line, `,"value`...), value)
	return append(line, "}\n"...)
}

// appendField continues a field whose name is begun.
func appendField(line, content []byte) []byte {
	if quoted, err := jsontext.AppendQuote(append(line, `":`...), content); err == nil {
		return quoted
	}
	return append(base64.StdEncoding.AppendEncode(append(line, `_base64":"`...), content), '"')
}

// JSONLines is the Format that AppendLine writes. It skips blank lines.
//
// It does not use encoding/json, which replaces invalid characters, and takes the last of two fields with one name.
func JSONLines(text io.Reader, visit func(Record) error) error {
	lines := bufio.NewReaderSize(text, bufferBytes)
	var p lineParser
	var line []byte
	for number, last := int64(1), false; !last; number++ {
		var err error
		line, err = appendNextLine(line[:0], lines)
		if last = errors.Is(err, io.EOF); err != nil && !last {
			return lineError(number, err)
		}
		content := bytes.TrimSpace(bytes.TrimPrefix(line, []byte("\ufeff"))) // Joined files each have the mark.
		if len(content) == 0 {
			continue
		}
		if err := p.parse(content); err != nil {
			return lineError(number, err)
		}
		if err := visit(Record{p.key.content, p.value.content, number}); err != nil {
			return err
		}
	}
	return nil
}

// appendNextLine reads up to a line break. A bufio.Scanner would take quadratic time for a long line that arrives in pieces.
func appendNextLine(line []byte, lines *bufio.Reader) ([]byte, error) {
	for {
		part, err := lines.ReadSlice('\n')
		if len(line)+len(part) > maxRecordBytes {
			return nil, errTooLong
		}
		if line = append(line, part...); err != bufio.ErrBufferFull {
			return line, err
		}
	}
}

// lineParser keeps its buffers from line to line.
type lineParser struct {
	line       bytes.Buffer
	decoder    jsontext.Decoder
	name       []byte
	key, value field
}

// field is the key or the value of a line.
type field struct {
	content []byte
	given   bool
}

func (p *lineParser) parse(line []byte) error {
	if !utf8.Valid(line) {
		return errNotText
	}
	if line[0] != '{' {
		return fmt.Errorf(`%.40q is not a JSON object such as {"key":"k","value":"v"}; for CSV, give --key-column and --value-column`, line)
	}
	p.line = *bytes.NewBuffer(line)
	p.decoder.Reset(&p.line, jsontext.AllowDuplicateNames(true)) // readField notices them, also under their other name.
	p.key.given, p.value.given = false, false
	_, err := p.decoder.ReadToken()
	for err == nil && p.decoder.PeekKind() != '}' {
		err = p.readField()
	}
	if err == nil {
		_, err = p.decoder.ReadToken()
	}
	if syntax, ok := errors.AsType[*jsontext.SyntacticError](err); ok && !errors.Is(err, io.ErrUnexpectedEOF) {
		return fmt.Errorf("invalid JSON at byte %d: %w", syntax.ByteOffset+1, syntax.Err)
	}
	switch {
	case errors.Is(err, io.ErrUnexpectedEOF):
		return errors.New("the object does not end on this line; it is cut off, or spread over several lines")
	case err != nil:
		return err
	case p.decoder.InputOffset() < int64(len(line)):
		return fmt.Errorf("%.40q follows the object; put each record on a line of its own", line[p.decoder.InputOffset():])
	case !p.key.given:
		return errors.New(`it has neither "key" nor "key_base64"`)
	case !p.value.given:
		return errors.New(`it has neither "value" nor "value_base64"`)
	case len(p.key.content) == 0:
		return errEmptyKey
	}
	return nil
}

func (p *lineParser) readField() error {
	text, err := p.decoder.ReadValue()
	if err != nil {
		return err
	}
	p.name = appendUnquoted(p.name[:0], text)
	name, encoded := bytes.CutSuffix(p.name, []byte("_base64"))
	var f *field
	switch string(name) {
	case "key":
		f = &p.key
	case "value":
		f = &p.value
	default:
		return fmt.Errorf(`unknown field %.40q; a record has "key" or "key_base64", and "value" or "value_base64"`, p.name)
	}
	switch text, err = p.decoder.ReadValue(); {
	case err != nil:
		return err
	case f.given:
		return fmt.Errorf("it has two %ss", name)
	case text.Kind() != '"':
		return fmt.Errorf("%q is %.40s, and must be a string", p.name, text)
	}
	f.content, f.given = appendUnquoted(f.content[:0], text), true
	if !encoded {
		return nil
	}
	if f.content, err = base64.StdEncoding.Strict().AppendDecode(nil, f.content); err != nil {
		return fmt.Errorf("%q: %w", p.name, err)
	}
	return nil
}

// appendUnquoted appends the content of a string that the decoder has validated.
func appendUnquoted(to, quoted []byte) []byte {
	if bytes.IndexByte(quoted, '\\') < 0 {
		return append(to, quoted[1:len(quoted)-1]...)
	}
	to, _ = jsontext.AppendUnquote(to, quoted)
	return to
}
