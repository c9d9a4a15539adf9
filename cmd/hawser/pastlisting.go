package main

import (
	"bufio"
	"bytes"
	"cmp"
	"fmt"
	"io"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/backup/past"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/kubeobject"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// A table is aligned in parts of this size, so that a long one is never held in memory.
const (
	tablePartRows  = 1000
	tablePartBytes = 4 << 20
)

// changeJSON is one change in the JSON of `history` and `changes`.
type changeJSON struct {
	Key      []byte `json:"key"`
	Revision int64  `json:"revision"`
	// The change was made after EarliestTime, and no later than Time. Either is null if it is unknown.
	Time         *string `json:"time"`
	EarliestTime *string `json:"earliest_time"`
	Operation    string  `json:"operation"`
	Version      int64   `json:"version"`
	Size         int64   `json:"size"`
	Lease        int64   `json:"lease"`
	Value        []byte  `json:"value,omitzero"`
	// ValueHidden replaces the Value of a Secret, unless --show-secrets is given.
	ValueHidden bool    `json:"value_hidden,omitempty"`
	Diff        *string `json:"diff,omitempty"`
	// Author is absent unless an audit log has the change.
	Author *Author `json:"author,omitempty"`
}

// changeListing prints the changes of `history` and `changes` as they are read.
type changeListing struct {
	pastCommand
	since, until past.Moment
	values       bool
	auditLogs    auditLogs
	showsKeys    bool

	// w is nil until the output begins.
	w *bufio.Writer
	// rows are not printed yet. Each has the text that follows it in details.
	rows         [][]string
	details      []string
	pendingBytes int
	widths       []int
	count        int64
}

func (l *changeListing) addFlags(a *app, cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.Var(&l.since, "since", "list the changes after this")
	flags.Var(&l.until, "until", "list the changes up to this (default: now)")
	flags.BoolVar(&l.values, "values", false, "show the values, with Kubernetes' objects as YAML and JSON indented")
	l.auditLogs.addFlag(cmd)
	l.pastCommand.addFlags(a, cmd)
}

// add prints a change, and hides the data of a Secret unless it was asked for. diff is nil unless it was asked for.
func (l *changeListing) add(c past.Change, diff *string) error {
	date := l.source.DateOf(c.Revision)
	j := changeJSON{Key: c.Key, Revision: c.Revision, Operation: "put", Version: c.Version, Size: c.Size, Lease: c.Lease, Diff: diff, Author: l.auditLogs.authorOf(l.source, &c)}
	if c.IsDelete() {
		j.Operation = "delete"
	} else if l.values {
		j.Value = notNil(c.Value)
	}
	l.count++
	if l.out.isJSON() {
		j.Time, j.EarliestTime = dateJSON(date)
		if !l.showSecrets && kubeobject.HasSecret(j.Value) {
			j.Value, j.ValueHidden = nil, true
		}
		return l.addJSON(j)
	}
	row := []string{strconv.FormatInt(c.Revision, 10), date.String(), j.Operation, "-", "-"}
	if !c.IsDelete() {
		row[3] = strconv.FormatInt(c.Size, 10)
	}
	if c.Lease != 0 {
		row[4] = fmt.Sprintf("%016x", c.Lease)
	}
	if j.Author != nil {
		row = append(row, j.Author.name(), visibleText(cmp.Or(j.Author.Address, "-")))
	} else if l.auditLogs.given() {
		row = append(row, "-", "-")
	}
	if l.showsKeys {
		row = append(row, adminpb.KeyText(c.Key))
	}
	detail := indented(kubeobject.ValueText(j.Value, l.showSecrets))
	if diff != nil {
		detail += indented(*diff)
	}
	l.rows = append(l.rows, row)
	l.details = append(l.details, detail)
	l.pendingBytes += len(detail)
	if len(l.rows) < tablePartRows && l.pendingBytes < tablePartBytes {
		return nil
	}
	return l.flushTable()
}

func dateJSON(d past.Date) (by, after *string) {
	if !d.By.IsZero() {
		by = new(d.By.Format(past.TimeLayout))
	}
	if !d.After.IsZero() {
		after = new(d.After.Format(past.TimeLayout))
	}
	return by, after
}

// begin starts the output once, and reports whether it did so now.
func (l *changeListing) begin() bool {
	if l.w != nil {
		return false
	}
	l.bar.keep()
	l.w = bufio.NewWriter(l.stdout)
	return true
}

func (l *changeListing) addJSON(j changeJSON) error {
	separator := ",\n"
	if l.begin() {
		separator = "{\n  \"changes\": [\n"
	}
	var encoded bytes.Buffer
	if err := writeJSON(&encoded, j); err != nil {
		return err
	}
	_, err := io.WriteString(l.w, separator+"    "+strings.ReplaceAll(strings.TrimSpace(encoded.String()), "\n", "\n    "))
	return err
}

func (l *changeListing) flushTable() error {
	if l.begin() {
		header := []string{"REVISION", "TIME", "OPERATION", "SIZE", "LEASE"}
		if l.auditLogs.given() {
			header = append(header, "USER", "ADDRESS")
		}
		if l.showsKeys {
			header = append(header, "KEY")
		}
		l.rows = append([][]string{header}, l.rows...)
		l.details = append([]string{""}, l.details...)
		l.widths = make([]int, len(header))
	}
	for _, row := range l.rows {
		for i, cell := range row {
			l.widths[i] = max(l.widths[i], utf8.RuneCountInString(cell))
		}
	}
	for n, row := range l.rows {
		last := len(row) - 1
		for i, cell := range row[:last] {
			fmt.Fprintf(l.w, "%-*s  ", l.widths[i], cell)
		}
		fmt.Fprint(l.w, row[last], "\n", l.details[n])
	}
	l.rows, l.details, l.pendingBytes = l.rows[:0], l.details[:0], 0
	return l.w.Flush()
}

// finish prints the rest. After an error it leaves the JSON incomplete, so that no script takes it for the whole.
func (l *changeListing) finish(after, upTo int64, failure error) error {
	switch {
	case failure != nil && l.count == 0:
		return failure
	case !l.out.isJSON():
		return cmp.Or(failure, l.flushTable())
	case failure != nil:
		_ = l.w.Flush() // The failure matters more.
		return failure
	case l.begin():
		fmt.Fprint(l.w, "{\n  \"changes\": [")
	default:
		fmt.Fprint(l.w, "\n  ")
	}
	fmt.Fprintf(l.w, "],\n  \"since_revision\": %d,\n  \"until_revision\": %d\n}\n", after, upTo)
	return l.w.Flush()
}

// visibleText escapes whatever in one line could act on a terminal, or would not show. Tabs stay.
func visibleText(line string) string {
	return config.Escape(line, func(r rune) bool { return strconv.IsPrint(r) || r == '\t' })
}

// indented returns a user's text as lines that cannot be taken for rows of the table.
func indented(text string) string {
	var lines strings.Builder
	for line := range strings.Lines(text) {
		lines.WriteString("    " + visibleText(strings.TrimSuffix(line, "\n")) + "\n")
	}
	return lines.String()
}
