package main

import (
	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/node"
)

// versionPrinter is `version`, and the server's --version.
type versionPrinter struct{ *app }

func versionCommand(a *app) *cobra.Command {
	cmd := &cobra.Command{Use: "version", Short: "Print the version of this binary", Args: cobra.NoArgs, RunE: versionPrinter{a}.run}
	a.out.addFlag(cmd)
	return cmd
}

func (c versionPrinter) run(*cobra.Command, []string) error {
	v := config.ThisBuild()
	c.out.json(v)
	c.out.line("Hawser Version: %s\nGit SHA: %s\nGo Version: %s\nGo OS/Arch: %s\netcd Version: %s", v.Version, v.Commit, v.Go, v.Platform, node.EtcdVersion)
	return nil
}
