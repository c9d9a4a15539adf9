package main

import (
	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/node"
)

func versionCommand(a *app) *cobra.Command {
	cmd := &cobra.Command{Use: "version", Short: "Print the version of this binary", Args: cobra.NoArgs, RunE: a.printVersion}
	a.out.addFlag(cmd)
	return cmd
}

// printVersion is `version`, and the server's --version.
func (a *app) printVersion(*cobra.Command, []string) error {
	v := config.ThisBuild()
	a.out.json(v)
	a.out.line("Hawser Version: %s\nGit SHA: %s\nGo Version: %s\nGo OS/Arch: %s\netcd Version: %s", v.Version, v.Commit, v.Go, v.Platform, node.EtcdVersion)
	return nil
}
