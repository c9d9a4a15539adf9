package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"text/tabwriter"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// outputFormat is --output.
type outputFormat string

const (
	outputTable outputFormat = "table"
	outputJSON  outputFormat = "json"
)

// output prints the result of a command. The command gives both its JSON and its text, and --output selects one.
type output struct {
	w      io.Writer
	format outputFormat
	// err is the first failure to print. It becomes an error of the command.
	err error
}

func (o *output) addFlag(cmd *cobra.Command) {
	cmd.Flags().VarP(choice(&o.format, outputTable, outputJSON), "output", "o", "output format")
}

func (o *output) isJSON() bool { return o.format == outputJSON }

func (o *output) json(v any) {
	if o.isJSON() {
		o.err = cmp.Or(o.err, writeJSON(o.w, v))
	}
}

// jsonLine is json for one of many results, each on a line.
func (o *output) jsonLine(v any) {
	if o.isJSON() {
		o.err = cmp.Or(o.err, json.NewEncoder(o.w).Encode(v))
	}
}

// line prints a line of the text.
func (o *output) line(format string, args ...any) {
	if !o.isJSON() {
		_, err := fmt.Fprintln(o.w, fmt.Sprintf(format, args...))
		o.err = cmp.Or(o.err, err)
	}
}

// table prints rows of the text under a header, in columns.
func (o *output) table(header []string, rows [][]string) {
	var text strings.Builder
	t := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	for _, row := range append([][]string{header}, rows...) {
		fmt.Fprintln(t, strings.Join(each(row, printable), "\t")) // Members choose their own names and URLs.
	}
	_ = t.Flush() // A strings.Builder does not fail.
	o.line("%s", strings.TrimSuffix(text.String(), "\n"))
}

// fail gives a command an error although it prints its answer.
func (o *output) fail(err error) { o.err = errors.Join(o.err, err) }

// cells returns a row of a table.
func cells(values ...any) []string {
	return each(values, func(v any) string { return fmt.Sprint(v) })
}

// notNil makes an empty key "" and an empty list [] in JSON, not null.
func notNil[T any](s []T) []T {
	if s == nil {
		return []T{}
	}
	return s
}

func orDash(s string) string { return cmp.Or(s, "-") }

// writeJSON also escapes the characters beyond ASCII that could control a terminal, which JSON
// allows in strings.
func writeJSON(w io.Writer, v any) error {
	encoded, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return err
	}
	text := make([]byte, 0, len(encoded)+1)
	for _, r := range string(encoded) {
		if r == '\n' || strconv.IsPrint(r) {
			text = utf8.AppendRune(text, r)
			continue
		}
		for _, unit := range utf16.AppendRune(nil, r) {
			text = fmt.Appendf(text, `\u%04x`, unit)
		}
	}
	_, err = w.Write(append(text, '\n'))
	return err
}

// boundary prints an end of a span, in short if it is long. It is quoted, so no key
// looks like the "-" of the end of the keyspace.
func boundary(key []byte) string {
	if len(key) == 0 {
		return "-"
	}
	return adminpb.KeyText(key)
}
