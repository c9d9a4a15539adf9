package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/bulk"
	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/backup/records"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/internal/scratch"
)

// linesPerReport lines of a stream, whose size is unknown, are read between two reports.
const linesPerReport = 1_000_000

// keyImport is `import`.
type keyImport struct {
	bulkCommand
	existing    online.Existing
	yes, dryRun bool
	csv         records.CSV
	delimiter   string

	format records.Format
	prefix []byte
	// checked means that the whole input has been read once.
	checked bool
}

func importCommand(a *app) *cobra.Command {
	i := &keyImport{existing: online.Fail}
	cmd := &cobra.Command{
		Use:   "import FILE",
		Short: "Load keys from JSON Lines or CSV",
		Long: `Write the records of a file, or of standard input for "-", as ordinary transactions. The file has lines such as
{"key":"k","value":"v"}, or is CSV, and may be compressed with gzip or zstd. Nothing is written unless all of it is valid.
Keys that already have their value are left alone, so after an interruption, run the command again.`,
		Example: "  hawser import keys.jsonl\n  hawser import users.csv --key-column id --value-column email --prefix /users/",
		Args:    cobra.ExactArgs(1),
	}
	flags := cmd.Flags()
	flags.Var(choice(&i.existing, online.Fail, online.Keep, online.Overwrite), "existing", "what to do with keys that have another value")
	flags.BoolVar(&i.yes, string(risk.Yes), false, "accept that --existing overwrite changes live keys")
	flags.BoolVar(&i.dryRun, "dry-run", false, "check the file and compare it with the cluster, but write nothing")
	flags.StringVar(&i.csv.KeyColumn, "key-column", "", "read CSV, and take the keys from the column with this name")
	flags.StringVar(&i.csv.ValueColumn, "value-column", "", "name of the CSV column with the values")
	flags.StringVar(&i.delimiter, "delimiter", ",", `character between the cells of CSV, or "tab"`)
	flags.Var(choice(&i.csv.Totals, records.SkipTotals, records.ImportTotals), "totals-row", `what to do with a last row of CSV that is labelled "Total" (default: fail)`)
	i.addFlags(a, cmd, "put this before every key")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := i.parse(flags); err != nil {
			return failf(exitUsage, "%w", err)
		}
		return i.run(cmd.Context(), args[0])
	}
	return cmd
}

func (i *keyImport) parse(flags *pflag.FlagSet) (err error) {
	if i.delimiter == "tab" || i.delimiter == `\t` {
		i.delimiter = "\t"
	}
	i.csv.Delimiter, _ = utf8.DecodeRuneInString(i.delimiter)
	switch isCSV := flags.Changed("key-column"); {
	case isCSV != flags.Changed("value-column"), !isCSV && (flags.Changed("delimiter") || flags.Changed("totals-row")):
		return errors.New("for CSV, give both --key-column and --value-column")
	case utf8.RuneCountInString(i.delimiter) != 1 || strings.ContainsAny(i.delimiter, "\"\r\n\ufffd"):
		return errors.New(`--delimiter must be one character other than a quote or a line break, or "tab"`)
	case isCSV:
		i.format = i.csv.Read
	default:
		i.format = records.JSONLines
	}
	i.prefix, err = i.decodeKey(i.prefixText)
	return err
}

func (i *keyImport) run(ctx context.Context, path string) error {
	input := i.stdin
	if path != "-" {
		file, err := os.Open(path)
		if err != nil {
			return err
		}
		defer file.Close()
		input = file
	} else if i.conn.readEnvironment() == nil && i.conn.asksForPassword() && !i.interactive {
		return failf(exitUsage, "standard input has the records, so give the password with --password or ETCDCTL_PASSWORD")
	}
	cluster, err := i.dial(ctx)
	if err != nil {
		return err
	}
	source, err := i.read(ctx, input, path)
	if err != nil {
		return i.failEarly(ctx, err)
	}
	defer source.Close()
	if source.Keys == 0 {
		i.bar.warn("The input has no records; if a command has made it, check that command's exit code.")
	}
	load, err := bulk.NewImport(ctx, cluster, source)
	if err != nil {
		return i.failEarly(ctx, err)
	}
	existing, err := i.review(ctx, load)
	if errors.Is(err, errDryRun) {
		return nil
	} else if err != nil {
		return i.failEarly(ctx, err)
	}
	defer i.writingFiles()() // An interruption must not abandon the writes in flight, or the report.
	done, err := load.Write(ctx, existing, i.progress(backup.Loading))
	i.bar.end(err == nil)
	return i.report(done, source.Keys, i.explain(ctx, err))
}

// read checks the whole input.
func (i *keyImport) read(ctx context.Context, input io.Reader, path string) (*bulk.Source, error) {
	scan, repeatable := i.scanStream(input), false
	if file, ok := input.(*os.File); ok && path != "-" {
		info, err := file.Stat()
		if err != nil {
			return nil, err
		} else if info.IsDir() {
			return nil, failf(exitUsage, "%q is a directory; name a file", path)
		} else if repeatable = info.Mode().IsRegular(); repeatable {
			scan = i.scanFile(file, info)
		}
	}
	source, err := bulk.NewSource(ctx, i.prefixed(scan), repeatable, scratch.Temporary(filepath.Dir(path), "."))
	i.checked = true
	return source, err
}

func (i *keyImport) scanStream(stream io.Reader) bulk.Scan {
	return func(visit func(records.Record) error) error {
		reportAt := int64(linesPerReport)
		return i.format.Read(stream, func(r records.Record) error {
			if r.Line >= reportAt {
				fmt.Fprintf(i.stderr, "%-9s %d lines\n", backup.Reading, reportAt)
				reportAt += linesPerReport
			}
			return visit(r)
		})
	}
}

// scanFile reads a file from its start each time, and fails if it has changed.
func (i *keyImport) scanFile(file *os.File, opened os.FileInfo) bulk.Scan {
	return func(visit func(records.Record) error) error {
		return i.format.Read(&stableFile{file: file, opened: opened, progress: func(fraction float64) {
			if !i.checked {
				i.progress(backup.Reading)(fraction)
			}
		}}, visit)
	}
}

// stableFile reads a file as it was when it was opened.
type stableFile struct {
	file     *os.File
	opened   os.FileInfo
	offset   int64
	progress func(fraction float64)
}

func (f *stableFile) Read(p []byte) (int, error) {
	n, err := f.file.ReadAt(p, f.offset)
	if now, err := f.file.Stat(); err != nil {
		return 0, err
	} else if now.Size() != f.opened.Size() || !now.ModTime().Equal(f.opened.ModTime()) {
		return 0, errors.New("the file has changed while it was imported")
	}
	f.offset += int64(n)
	f.progress(float64(f.offset) / float64(max(f.opened.Size(), f.offset, 1)))
	return n, err
}

// prefixed puts --prefix before the keys.
func (i *keyImport) prefixed(scan bulk.Scan) bulk.Scan {
	if len(i.prefix) == 0 {
		return scan
	}
	return func(visit func(records.Record) error) error {
		var key []byte
		return scan(func(r records.Record) error {
			key = append(append(key[:0], i.prefix...), r.Key...)
			r.Key = key
			return visit(r)
		})
	}
}

// review returns what may happen to existing keys. Unless the flags settle that, it compares them first.
func (i *keyImport) review(ctx context.Context, load *bulk.Import) (online.Existing, error) {
	if !i.dryRun && (i.existing == online.Keep || i.existing == online.Overwrite && i.yes) {
		return i.existing, nil
	}
	plan, err := load.Plan(ctx, i.progress("comparing"))
	i.bar.end(err == nil)
	switch {
	case err != nil:
		return "", err
	case i.dryRun:
		i.out.json(object{{"dry_run", true}, {"new", plan.New}, {"unchanged", plan.Unchanged}, {"different", plan.Different}})
		i.out.line("The file is valid, and nothing was written (new: %d, unchanged: %d, with another value or a lease: %d)", plan.New, plan.Unchanged, plan.Different)
		return "", errDryRun
	case plan.Different == 0: // Nobody has agreed to lose a key that appears later.
		return online.Fail, nil
	}
	return i.existing, i.consent(ctx, plan.Refusal(i.existing))
}

// failEarly explains an error from before the first write.
func (i *keyImport) failEarly(ctx context.Context, err error) error {
	i.bar.end(false)
	if err = i.explain(ctx, err); risk.Refused(err) != nil || exitCodeIs(err, exitNeedsConsent) {
		return err
	}
	return fmt.Errorf("%w; nothing was written", err)
}

// report prints the result. After a failure, it says which of the records the cluster has.
func (i *keyImport) report(done bulk.Result, total int64, err error) error {
	missing := total - done.Written - done.Unchanged - done.Kept - done.Ambiguous
	i.out.json(object{
		{"records", total}, {"written", done.Written}, {"unchanged", done.Unchanged}, {"kept", done.Kept},
		{"ambiguous", done.Ambiguous}, {"missing", missing}, {"revision", done.Revision},
		{"runs", notNil(each(done.Runs, func(r bulk.Run) object {
			return object{{"first", r.First}, {"last", r.Last}, {"keys", r.Keys}, {"ambiguous", r.Ambiguous}}
		}))},
	})
	counts := fmt.Sprintf("written: %d, unchanged: %d, kept: %d", done.Written, done.Unchanged, done.Kept)
	switch {
	case err == nil:
		i.out.line("Imported %s (%s)", risk.Amount(total, "record"), counts)
		return nil
	case done.Written+done.Ambiguous == 0:
		return fmt.Errorf("%w; nothing was written", err)
	}
	i.out.line("Imported a part of %s (%s). In key order:", risk.Amount(total, "record"), counts)
	for _, r := range done.Runs {
		state := "imported"
		if r.Ambiguous {
			state = "sent without an answer, so they may have been written"
		}
		i.out.line("  %s from %s to %s: %s", risk.Amount(r.Keys, "key"), boundary(r.First), boundary(r.Last), state)
	}
	i.out.line("  the other %d: not written", missing)
	return fmt.Errorf("%w; the import is incomplete, so run the command again to continue it", err)
}
