package records

import (
	"bytes"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// TotalsRow says what becomes of a last row that is labelled as a spreadsheet's totals are. By default it is an error.
type TotalsRow string

// The choices.
const (
	SkipTotals   TotalsRow = "skip"
	ImportTotals TotalsRow = "import"
)

// totalsLabel matches what spreadsheets and people call a row of totals.
var totalsLabel = regexp.MustCompile(`(?i)^\s*((grand |sub-?)?totals?|sum|summe|gesamt|totale|totaal|итого|合計|合计|总计)\s*:?\s*$`)

// CSV describes a file whose first row names its columns.
type CSV struct {
	KeyColumn, ValueColumn string
	Delimiter              rune
	Totals                 TotalsRow
}

// Read is a Format. It skips rows whose cells are all empty, and ignores the other columns.
func (c CSV) Read(text io.Reader, visit func(Record) error) error {
	rows := newRowReader(text, c.Delimiter)
	header, err := rows.next()
	if errors.Is(err, io.EOF) {
		return errors.New("the file has no row that names the columns")
	} else if err != nil {
		return err
	}
	key, keyErr := header.column(c.KeyColumn)
	value, valueErr := header.column(c.ValueColumn)
	if keyErr != nil {
		return keyErr
	} else if valueErr != nil {
		return valueErr
	}
	// Each row is read ahead, because the last one is special.
	for r, err := rows.next(); !errors.Is(err, io.EOF); {
		if err != nil {
			return err
		}
		current := r
		r, err = rows.next()
		if errors.Is(err, io.EOF) && c.Totals != ImportTotals && current.isTotals(key) {
			if c.Totals == SkipTotals {
				return nil
			}
			return lineError(current.line, fmt.Errorf("the last row %.60q looks like a spreadsheet's totals; give --totals-row skip or --totals-row import", current.cells))
		}
		if err := current.check(header, key); err != nil {
			return lineError(current.line, err)
		}
		if err := visit(Record{[]byte(current.cells[key]), []byte(current.cells[value]), current.line}); err != nil {
			return err
		}
	}
	return nil
}

type row struct {
	cells []string
	line  int64
}

// column returns the index of a name in the header.
func (r row) column(name string) (int, error) {
	i := slices.Index(r.cells, name)
	switch {
	case slices.ContainsFunc(r.cells, func(cell string) bool { return strings.Contains(strings.ReplaceAll(cell, "\r\n", ""), "\r") }):
		return 0, lineError(r.line, errors.New("lines end with a carriage return alone; save the file with LF or CRLF"))
	case i < 0:
		return 0, lineError(r.line, fmt.Errorf("no column is named %q among %.40q; the first row must name the columns, and --delimiter must be what separates them", name, r.cells[:min(len(r.cells), 20)]))
	case slices.Contains(r.cells[i+1:], name):
		return 0, lineError(r.line, fmt.Errorf("two columns are named %q", name))
	}
	return i, nil
}

func (r row) isTotals(key int) bool {
	return totalsLabel.MatchString(r.cells[0]) || key < len(r.cells) && totalsLabel.MatchString(r.cells[key])
}

// check refuses a row that is probably not meant as it stands.
func (r row) check(header row, key int) error {
	if len(r.cells) != len(header.cells) {
		return fmt.Errorf("the row %.40q does not have the header's %d cells, but %d", r.cells[0], len(header.cells), len(r.cells))
	}
	isInvisible := func(c rune) bool { return unicode.IsSpace(c) || unicode.Is(unicode.Cf, c) }
	switch text := r.cells[key]; {
	case text == "":
		return errEmptyKey
	case strings.TrimFunc(text, isInvisible) != text:
		return fmt.Errorf("key %+.200q begins or ends with white space or an invisible character; remove it, or use JSON Lines if it is part of the key", text)
	case slices.Equal(r.cells[1:], header.cells[1:]) && strings.TrimPrefix(r.cells[0], "\ufeff") == header.cells[0]:
		return errors.New("the row repeats the header; remove it")
	}
	return nil
}

// rowReader adds to encoding/csv a bound on a row, and keeps the CRLF within a cell, which that turns into LF.
type rowReader struct {
	text io.Reader
	csv  *csv.Reader
	// unparsed is what csv has read beyond offset, which is the end of the last row.
	unparsed bytes.Buffer
	offset   int64
	// line is the one that begins at offset.
	line int64
}

func newRowReader(text io.Reader, delimiter rune) *rowReader {
	r := &rowReader{text: text, line: 1}
	r.csv = csv.NewReader(r)
	r.csv.Comma, r.csv.FieldsPerRecord = delimiter, -1
	return r
}

// Read gives csv its input.
func (r *rowReader) Read(p []byte) (int, error) {
	if r.unparsed.Len() > maxRecordBytes/4 { // csv keeps several copies.
		return 0, fmt.Errorf("the row has more than %d MiB; a quote may be left open", maxRecordBytes/4>>20)
	}
	n, err := r.text.Read(p)
	r.unparsed.Write(p[:n])
	return n, err
}

// next returns the next row that has content, or io.EOF.
func (r *rowReader) next() (row, error) {
	for {
		cells, err := r.csv.Read()
		raw := r.unparsed.Next(int(r.csv.InputOffset() - r.offset))
		text := bytes.TrimLeft(raw, "\r\n") // csv skips empty lines.
		line := r.line + lineBreaks(raw[:len(raw)-len(text)])
		r.offset, r.line = r.csv.InputOffset(), r.line+lineBreaks(raw)
		syntax, malformed := errors.AsType[*csv.ParseError](err)
		switch {
		case errors.Is(err, io.EOF):
			return row{}, err
		case err != nil && !malformed:
			return row{}, lineError(line, err)
		case !utf8.Valid(text):
			return row{}, lineError(line, errNotText)
		case bytes.IndexByte(text, 0) >= 0:
			return row{}, lineError(line, errors.New("it has a zero byte; save the file as UTF-8, or use JSON Lines for binary data"))
		case malformed:
			return row{}, lineError(line, fmt.Errorf("%w; check the quotes and --delimiter", syntax.Err))
		case slices.ContainsFunc(cells, func(cell string) bool { return strings.TrimSpace(cell) != "" }):
			restoreLineBreaks(cells, text)
			return row{cells, line}, nil
		}
	}
}

func lineBreaks(text []byte) int64 { return int64(bytes.Count(text, []byte("\n"))) }

// restoreLineBreaks gives each line break in the cells the form that it has in the text of their row.
func restoreLineBreaks(cells []string, text []byte) {
	for i, cell := range cells {
		if !strings.Contains(cell, "\n") {
			continue
		}
		lines := strings.Split(cell, "\n")
		for j := range len(lines) - 1 {
			var line []byte
			if line, text, _ = bytes.Cut(text, []byte("\n")); bytes.HasSuffix(line, []byte("\r")) {
				lines[j] += "\r"
			}
		}
		cells[i] = strings.Join(lines, "\n")
	}
}
