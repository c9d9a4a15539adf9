package main

import (
	"bufio"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/cmd/hawser/internal/past"
	"github.com/hawser-kv/hawser/internal/rewrite"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// errDryRun ends a command after its preview.
var errDryRun = errors.New("dry run")

// actionNames has each action's field in JSON, and its label in text.
var actionNames = [len(rewrite.Tally{})]struct{ field, label string }{
	rewrite.Create:       {"create", "create"},
	rewrite.Change:       {"change", "change"},
	rewrite.Delete:       {"delete", "delete"},
	rewrite.Keep:         {"keep", "keep (exists)"},
	rewrite.LeaseEnded:   {"lease_ended", "leave out (lease has ended)"},
	rewrite.WrittenLater: {"written_later", "leave out (written later)"},
	rewrite.Conflict:     {"conflict", "left out (written after the preview)"},
	rewrite.TooLarge:     {"too_large", "left out (too large for a guarded write)"},
}

// tallyJSON has every action, by its field.
type tallyJSON map[string]talliedJSON

type talliedJSON struct {
	Count int64 `json:"count"`
	// Keys are the first few.
	Keys [][]byte `json:"keys"`
}

func tallyOf(t *rewrite.Tally) tallyJSON {
	j := tallyJSON{}
	for action, of := range t {
		j[actionNames[action].field] = talliedJSON{of.Count, append([][]byte{}, of.First...)}
	}
	return j
}

// preview shows a plan and asks for consent, for `undo` and `backup restore --prefix`.
type preview struct{ dryRun, yes, listAll bool }

func (p *preview) addFlags(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&p.dryRun, "dry-run", false, "only show what would be created, changed and deleted")
	cmd.Flags().BoolVar(&p.yes, "yes", false, "accept the changes to live keys without being asked")
	cmd.Flags().BoolVar(&p.listAll, "list-all", false, "list every key in the preview's text, not only the first 20 of each kind")
}

// show prints a plan.
func (p *preview) show(w io.Writer, plan *rewrite.Plan) error {
	out := bufio.NewWriter(w)
	if p.listAll {
		if err := plan.Each(func(s rewrite.Step) error { return writeStep(out, s.Action, s.Key) }); err != nil {
			return err
		}
	} else {
		listKeys(out, &plan.Tally, rewrite.Create)
	}
	t := &plan.Tally
	fmt.Fprintf(out, "To create: %d, to change: %d, to delete: %d, left alone: %d\n", t[rewrite.Create].Count, t[rewrite.Change].Count, t[rewrite.Delete].Count,
		t[rewrite.Keep].Count+t[rewrite.LeaseEnded].Count+t[rewrite.WrittenLater].Count)
	return out.Flush()
}

// check refuses to write the plan of an undo unless --yes accepts it.
func (p *preview) check(plan *rewrite.Plan) error {
	t := &plan.Tally
	return risk.Check(risk.New(risk.Yes, p.yes, "live keys are written (created: %d, changed: %d, deleted: %d)",
		t[rewrite.Create].Count, t[rewrite.Change].Count, t[rewrite.Delete].Count))
}

func writeStep(w io.Writer, action rewrite.Action, key []byte) error {
	_, err := fmt.Fprintf(w, "  %s  %s\n", actionNames[action].label, adminpb.KeyText(key))
	return err
}

// listKeys prints the first keys of each action from one on.
func listKeys(w io.Writer, t *rewrite.Tally, from rewrite.Action) {
	for action := from; int(action) < len(t); action++ {
		for _, key := range t[action].First {
			_ = writeStep(w, action, key) // The line after the list reports a failure.
		}
		if more := t[action].Count - int64(len(t[action].First)); more > 0 {
			fmt.Fprintf(w, "  %s  and %d more\n", actionNames[action].label, more)
		}
	}
}

// undoCommandLine returns the command that undoes the changes of some keys with to < revision <= until.
// until is 0 for the present. The line has no password.
func undoCommandLine(conn *connection, keys past.Keys, to, until int64, more ...string) string {
	words, key := []string{"hawser", "undo"}, string(keys.Key)
	encoded := visibleText(key) != key || strings.Contains(key, "\t") || strings.HasPrefix(key, "-") || withoutQuotes(key) != key
	if encoded {
		key = hex.EncodeToString(keys.Key)
	}
	if keys.IsPrefix {
		words = append(words, "--prefix")
	}
	if words = append(words, key); encoded {
		words = append(words, "--key-format", string(keysInHex))
	}
	switch until {
	case 0:
		words = append(words, "--to", revisionText(to))
	case to + 1:
		words = append(words, "--revision", strconv.FormatInt(until, 10))
	default:
		words = append(words, "--to", revisionText(to), "--until", revisionText(until))
	}
	words = slices.Concat(words, more, conn.givenFlags())
	for i, word := range words {
		if !plainWord.MatchString(word) {
			words[i] = "'" + strings.ReplaceAll(visibleText(word), "'", `'\''`) + "'"
		}
	}
	return strings.Join(words, " ")
}

// plainWord matches what needs no quotes in a shell.
var plainWord = regexp.MustCompile(`^[\w@%+:,./-][\w@%+=:,./-]*$`)

// givenFlags returns the words that connect a later command in the same way, except for the password.
func (c *connection) givenFlags() (words []string) {
	user, _, _ := strings.Cut(c.user, ":")
	for _, f := range [][2]string{
		{"endpoints", strings.Join(c.endpoints, ",")}, {"user", user}, {"cacert", c.tls.TrustedCAFile}, {"cert", c.tls.CertFile}, {"key", c.tls.KeyFile},
	} {
		if c.flags.Changed(f[0]) {
			words = append(words, "--"+f[0], f[1])
		}
	}
	if c.flags.Changed("user") && (strings.Contains(c.user, ":") || c.flags.Changed("password")) {
		words = append(words, "--password", "PASSWORD")
	}
	if c.flags.Changed("insecure-skip-tls-verify") && c.tls.InsecureSkipVerify {
		words = append(words, "--insecure-skip-tls-verify")
	}
	return words
}
