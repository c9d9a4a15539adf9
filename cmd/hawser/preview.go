package main

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// errDryRun ends a command after its preview.
var errDryRun = errors.New("dry run")

// actionNames has each action's field in JSON, and its label in text.
var actionNames = [len(online.Tally{})]struct{ field, label string }{
	online.ActionCreate:  {"create", "create"},
	online.ActionChange:  {"change", "change"},
	online.ActionDelete:  {"delete", "delete"},
	online.ActionKeep:    {"keep", "keep (exists)"},
	online.LeaseEnded:    {"lease_ended", "leave out (lease has ended)"},
	online.WrittenLater:  {"written_later", "leave out (written later)"},
	online.Expired:       {"expired", "leave out (has expired)"},
	online.UnknownAuthor: {"unknown_author", "leave out (no audit log proves who changed it)"},
	online.NotKept:       {"not_kept", "leave out (no version from before its deletion is kept)"},
	online.Unusable:      {"unusable", "leave out (cannot come back)"},
	online.NeedsKubectl:  {"needs_kubectl", "leave out (needs kubectl)"},
	online.Conflict:      {"conflict", "left out (written after the preview)"},
	online.TooLarge:      {"too_large", "left out (too large for a guarded write)"},
}

// tallyJSON has every action, by its field.
type tallyJSON map[string]talliedJSON

type talliedJSON struct {
	Count int64 `json:"count"`
	// Keys are the first few, or all with --list-all.
	Keys [][]byte `json:"keys"`
}

func tallyOf(t *online.Tally) tallyJSON {
	j := tallyJSON{}
	for action, of := range t {
		j[actionNames[action].field] = talliedJSON{of.Count, notNil(of.First)}
	}
	return j
}

// preview shows a plan and asks for consent, for `undo` and `backup restore --prefix`.
type preview struct{ dryRun, yes, listAll, allowEncrypted bool }

func (p *preview) addFlags(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&p.dryRun, "dry-run", false, "only show what would be created, changed and deleted")
	cmd.Flags().BoolVar(&p.yes, "yes", false, "accept the changes to live keys without being asked")
	cmd.Flags().BoolVar(&p.listAll, "list-all", false, "list every key, not only the first 20 of each kind")
	cmd.Flags().BoolVar(&p.allowEncrypted, string(risk.AllowEncryptedObjects), false, "write encrypted Kubernetes objects unchecked; stop kube-controller-manager first")
}

// show prints a plan. details has the lines below some of its keys.
func (p *preview) show(w io.Writer, plan *online.Rewrite, details map[string]string) error {
	out, t, alone := bufio.NewWriter(w), &plan.Tally, int64(0)
	listKeys(out, t, online.ActionCreate, details)
	for _, of := range t[online.ActionKeep:] {
		alone += of.Count
	}
	fmt.Fprintf(out, "To create: %d, to change: %d, to delete: %d, left alone: %d\n", t[online.ActionCreate].Count, t[online.ActionChange].Count, t[online.ActionDelete].Count, alone)
	return out.Flush()
}

// check refuses to write the plan of an undo unless the flags accept it.
func (p *preview) check(plan *online.Rewrite) error {
	t := &plan.Tally
	writes := risk.New(risk.Yes, p.yes || t.Writes() == 0, "live keys are written (%s)", writtenCounts(t))
	return risk.Check(append(plan.EncryptionRisks(p.allowEncrypted), writes)...)
}

// listKeys prints the keys that a tally names, of each action from one on. The line after the list reports a failure.
func listKeys(w io.Writer, t *online.Tally, from online.Action, details map[string]string) {
	for action := from; int(action) < len(t); action++ {
		for _, key := range t[action].First {
			fmt.Fprintf(w, "  %s  %s\n%s", actionNames[action].label, adminpb.KeyText(key), details[string(key)])
		}
		if more := t[action].Count - int64(len(t[action].First)); more > 0 {
			fmt.Fprintf(w, "  %s  and %d more\n", actionNames[action].label, more)
		}
	}
}

// undoCommandLine returns the command that undoes the changes of some keys with to < revision <= until.
// until is 0 for the present. The line has no password.
func undoCommandLine(conn *connection, keys *selection, to, until int64, more ...string) string {
	words := append([]string{"hawser", "undo"}, keys.words()...)
	switch until {
	case 0:
		words = append(words, "--to", revisionText(to))
	case to + 1:
		words = append(words, "--revision", strconv.FormatInt(until, 10))
	default:
		words = append(words, "--to", revisionText(to), "--until", revisionText(until))
	}
	return strings.Join(each(slices.Concat(words, more, conn.givenFlags()), shellWord), " ")
}

// shellWord quotes a word if a shell needs that.
func shellWord(word string) string {
	if plainWord.MatchString(word) {
		return word
	}
	return "'" + strings.ReplaceAll(visibleText(word), "'", `'\''`) + "'"
}

// plainWord matches what needs no quotes in a shell.
var plainWord = regexp.MustCompile(`^[\w@%+:,./-][\w@%+=:,./-]*$`)

// givenFlags returns the words that connect a later command in the same way, except for its secrets.
func (c *connection) givenFlags() (words []string) {
	add := func(name, value string) {
		if c.flags.Changed(name) {
			words = append(words, "--"+name, value)
		}
	}
	add("endpoints", strings.Join(c.endpoints, ","))
	user, _, hasPassword := strings.Cut(c.user, ":")
	if c.flags.Changed("password") {
		user, hasPassword = c.user, true
	}
	add("user", user)
	for _, name := range []string{"cacert", "cert", "key", "discovery-srv", "discovery-srv-name"} {
		add(name, c.flags.Lookup(name).Value.String())
	}
	if c.flags.Changed("user") && hasPassword {
		words = append(words, "--password", "PASSWORD")
	}
	add("auth-jwt-token", "TOKEN")
	if c.flags.Changed("insecure-skip-tls-verify") && c.skipVerify {
		words = append(words, "--insecure-skip-tls-verify")
	}
	for _, name := range []string{"insecure-transport", "insecure-discovery"} {
		if c.flags.Changed(name) {
			words = append(words, "--"+name+"="+c.flags.Lookup(name).Value.String())
		}
	}
	return words
}
