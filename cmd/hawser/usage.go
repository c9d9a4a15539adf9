package main

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/hawser-kv/hawser/cmd/config"
)

// setUsage gives root its help, which is complete if *all is set, and makes mistakes on the command
// line name their cause. root must have all its subcommands.
func setUsage(root *cobra.Command, all *bool) {
	standard := root.UsageFunc()
	root.SetUsageFunc(func(cmd *cobra.Command) error {
		if cmd != root {
			return standard(cmd)
		}
		_, err := fmt.Fprint(cmd.OutOrStderr(), rootUsage(root, *all))
		return err
	})
	root.SetFlagErrorFunc(flagError)
	explainArguments(root)
}

// explainArguments makes a command and those below it answer wrong arguments with the expected ones.
func explainArguments(cmd *cobra.Command) {
	for _, sub := range cmd.Commands() {
		explainArguments(sub)
	}
	if check := cmd.Args; cmd.HasSubCommands() {
		cmd.Args = unknownCommand
	} else if check != nil {
		cmd.Args = func(cmd *cobra.Command, args []string) error {
			if err := check(cmd, args); err != nil {
				return fmt.Errorf("%w; usage: %s", err, cmd.UseLine())
			}
			return nil
		}
	}
}

// rootUsage describes the commands, and the server's flags: all of them, or those of everyday use.
func rootUsage(root *cobra.Command, all bool) string {
	text := "Usage:\n  hawser [flags]\n  hawser COMMAND [flags]\n  hawser --version\n"
	for _, group := range root.Groups() {
		text += "\n" + group.Title + ":\n"
		for _, cmd := range root.Commands() {
			if cmd.GroupID == group.ID {
				text += fmt.Sprintf("  %-12s %s\n", cmd.Name(), cmd.Short)
			}
		}
	}
	return text + config.Usage(all) + "\nRun \"hawser COMMAND --help\" for the flags of a command, and \"hawser --help-all\" for all flags of the server.\n"
}

// unknownCommand rejects the arguments of a command that has subcommands.
func unknownCommand(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	hint := fmt.Sprintf("run %q for the list", cmd.CommandPath()+" --help")
	cmd.SuggestionsMinimumDistance = 2
	if near := cmd.SuggestionsFor(args[0]); len(near) > 0 {
		hint = fmt.Sprintf("did you mean %q?", near[0])
	}
	if !cmd.HasParent() && (args[0] == "gateway" || args[0] == "grpc-proxy") {
		hint = `"hawser proxy" replaces etcd's gateway and gRPC proxy, and takes the members' peer URLs in --join; see "hawser proxy --help"`
	}
	if _, err := strconv.ParseBool(args[0]); err == nil {
		hint = "write a boolean flag as --flag=" + args[0]
	}
	return failf(exitUsage, "unknown command %q for %q; %s", args[0], cmd.CommandPath(), hint)
}

// flagError blames an unknown subcommand before the flags that follow it.
func flagError(cmd *cobra.Command, err error) error {
	if before := cmd.Flags().Args(); cmd.HasSubCommands() && len(before) > 0 {
		return unknownCommand(cmd, before)
	}
	if unknown, ok := errors.AsType[*pflag.NotExistError](err); ok && !cmd.HasParent() {
		return failf(exitUsage, "%w; the nearest known flag is --%s", err, config.NearestFlag(unknown.GetSpecifiedName()))
	}
	return failf(exitUsage, "%w", err)
}

var singleDash = regexp.MustCompile(`^-(v|[a-z][a-z0-9.-]+)(=|$)`)

// doubleDashes turns "-name x" into "--name x" in a server's command line: etcd
// takes both. Sub-commands are ours and keep the usual meaning of one dash.
func doubleDashes(server *pflag.FlagSet, args []string) []string {
	if len(args) == 0 || !strings.HasPrefix(args[0], "-") {
		return args
	}
	out := make([]string, len(args))
	isValue := false
	for i, arg := range args {
		if !isValue && singleDash.MatchString(arg) {
			arg = "-" + arg
		}
		out[i] = arg
		name, isFlag := strings.CutPrefix(arg, "--")
		f := server.Lookup(name)
		isValue = !isValue && isFlag && f != nil && f.NoOptDefVal == ""
	}
	return out
}
