package config

import (
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
)

// carrier is what an error of the engine that only carries details prints as, on
// a line of its own.
const carrier = "<corruption detail carrier>"

// PlainText returns the text of an error as people read it: without what only
// carries details for programs, and without empty lines. Characters that are invisible or
// control a terminal are escaped, except line feeds and tabs.
func PlainText(text string) string {
	text = escapeInvisible(text)
	if !strings.Contains(text, "\n") && !strings.Contains(text, carrier) {
		return text
	}
	var lines []string
	for line := range strings.Lines(strings.ReplaceAll(text, "\n"+carrier, "")) {
		if line = strings.TrimRight(strings.ReplaceAll(line, carrier, ""), " \n"); line != "" {
			lines = append(lines, line)
		}
	}
	return strings.Join(lines, "\n")
}

// isVisible reports whether all of a text shows on one line of a terminal.
func isVisible(text string) bool {
	return utf8.ValidString(text) && !strings.ContainsFunc(text, func(r rune) bool { return !strconv.IsGraphic(r) })
}

func escapeInvisible(text string) string {
	if isVisible(text) {
		return text
	}
	return Escape(text, func(r rune) bool { return strconv.IsGraphic(r) || r == '\n' || r == '\t' })
}

// Escape writes invalid bytes, and the characters that keep rejects, as Go does in a quoted string.
func Escape(text string, keep func(rune) bool) string {
	var escaped strings.Builder
	for char := range strings.SplitSeq(text, "") {
		if !utf8.ValidString(char) || !strings.ContainsFunc(char, keep) {
			char = strings.Trim(strconv.Quote(char), `"`)
		}
		escaped.WriteString(char)
	}
	return escaped.String()
}

// plainError is an error whose text is plain.
type plainError struct{ error }

func (e plainError) Error() string { return escapeInvisible(e.error.Error()) }
func (e plainError) Unwrap() error { return e.error }

// plainCore makes the texts of a log plain, whoever writes them.
type plainCore struct{ zapcore.Core }

func (c plainCore) With(fields []zapcore.Field) zapcore.Core {
	return plainCore{c.Core.With(plainFields(fields))}
}

func (c plainCore) Check(e zapcore.Entry, checked *zapcore.CheckedEntry) *zapcore.CheckedEntry {
	if c.Enabled(e.Level) {
		return checked.AddCore(e, c)
	}
	return checked
}

func (c plainCore) Write(e zapcore.Entry, fields []zapcore.Field) error {
	e.Message = PlainText(e.Message)
	return c.Core.Write(e, plainFields(fields))
}

// plainFields returns fields with errors as plain text. The caller's stay as they
// are.
func plainFields(fields []zapcore.Field) []zapcore.Field {
	plain := slices.Clone(fields)
	for i, f := range fields {
		if err, isError := f.Interface.(error); isError && f.Type == zapcore.ErrorType {
			plain[i] = zap.String(f.Key, PlainText(err.Error()))
		}
	}
	return plain
}
