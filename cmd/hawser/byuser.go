package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/backup/past"
)

// maxOtherUsers bounds those that are named if --by finds no change.
const maxOtherUsers = 10

// userFilter is --by, which selects changes by the users that the audit logs give them.
type userFilter struct {
	users []string
	// found and unknown count the changes that were judged, and others has the first users of the rest.
	found, unknown int64
	others         []string
}

func (f *userFilter) addFlag(cmd *cobra.Command) {
	cmd.Flags().StringArrayVar(&f.users, "by", nil, "select the changes of this user, according to --audit-log (repeatable)")
}

func (f *userFilter) given() bool { return len(f.users) > 0 }

func (f *userFilter) check(logs *auditLogs) error {
	switch {
	case f.given() && !logs.given():
		return failf(exitUsage, "--by needs --audit-log with every server's log, since only those say who made a change")
	case slices.Contains(f.users, ""):
		return failf(exitUsage, "--by must not be empty")
	}
	return nil
}

// judge returns Mistaken for a change that is proven to be one of the users'. author is nil if no log has it.
func (f *userFilter) judge(author *Author) past.Verdict {
	switch {
	case author == nil:
		f.unknown++
		return past.Unknown
	case slices.Contains(f.users, author.User):
		f.found++
		return past.Mistaken
	case len(f.others) < maxOtherUsers && !slices.Contains(f.others, author.name()):
		f.others = append(f.others, author.name())
	}
	return past.Good
}

// hint returns who made the changes if the users made none, or nothing.
func (f *userFilter) hint() string {
	if !f.given() || f.found > 0 || len(f.others) == 0 {
		return ""
	}
	return fmt.Sprintf("No change is by %s. The audit logs name %s.", strings.Join(f.users, " or "), visibleText(strings.Join(f.others, ", ")))
}
