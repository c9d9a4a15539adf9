package main

import (
	"errors"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/pki"
	"github.com/hawser-kv/hawser/internal/clock"
	"github.com/hawser-kv/hawser/internal/risk"
)

func initCommand(a *app) *cobra.Command {
	var plan pki.Plan
	cmd := &cobra.Command{
		Use:   "init DIR [NAME=HOST[:PORT][,HOST...]]...",
		Short: "Write the certificates and configuration of a secure cluster, or of further nodes and proxies",
		Long: `Write a directory for each node, and one for the operator. The nodes get TLS, authentication,
the audit log and a key for encrypted backups. Run it again with a new name to add a node; no
certificate or key is overwritten.

A node serves clients at PORT (default 2379), peers at the next port, and metrics at the one after.
Further hosts, such as a load balancer or a wildcard, are added to its certificates. A standalone
proxy is written like a node, after --proxy.`,
		Example: "  hawser init production n1=10.0.0.1 n2=10.0.0.2 n3=10.0.0.3\n  hawser init production --proxy p1=10.0.0.11 --proxy p2=10.0.0.12",
		Args:    cobra.MinimumNArgs(1),
	}
	settings := cmd.Flags().StringArray("set", nil, "KEY=VALUE for the configuration files, or KEY= to leave one out; may be repeated")
	labels := cmd.Flags().StringArray("label", nil, "[NAME:]KEY=VALUE, a label of one node or of all that are named here; may be repeated")
	proxies := cmd.Flags().StringArray("proxy", nil, "NAME=HOST[:PORT][,HOST...] of a standalone proxy; may be repeated")
	addCAFlags(cmd, &plan.CAs)
	addValidityFlag(cmd, &plan.Validity)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		return a.initialize(plan, *settings, *labels, *proxies, args)
	}
	return cmd
}

func addCAFlags(cmd *cobra.Command, cas *pki.CAs) {
	for i, flag := range []string{"ca", "peer-ca"} {
		cmd.Flags().StringVar(&cas.Files[i].Cert, flag, "", "certificate of an existing CA for "+[]string{"clients", "peers"}[i]+", with those above it (default: a new CA)")
		cmd.Flags().StringVar(&cas.Files[i].Key, flag+"-key", "", "private key of --"+flag)
	}
	cmd.Flags().BoolVar(&cas.AllowShared, string(risk.AllowSharedCA), false, "accept that whoever has this directory can be root in the other cluster of that CA")
	cmd.PreRunE = func(*cobra.Command, []string) error {
		for _, ca := range cas.Files {
			if (ca.Cert == "") != (ca.Key == "") {
				return failf(exitUsage, "give --ca together with --ca-key, and --peer-ca with --peer-ca-key")
			}
		}
		return nil
	}
}

// parseValidity reads a duration that is long enough for a certificate.
func parseValidity(text string) (time.Duration, error) {
	d, err := clock.ParseDuration(text)
	if err != nil || d < time.Minute {
		return 0, errors.New("must be a duration of at least a minute, such as 90d")
	}
	return d, nil
}

func addValidityFlag(cmd *cobra.Command, validity *time.Duration) {
	*validity = pki.DefaultValidity
	format := func(d time.Duration) string { return daysText(uint64(d.Milliseconds())) }
	cmd.Flags().Var(flagValue[time.Duration]{validity, "duration", parseValidity, format}, "validity", "lifetime of new certificates, at most that of their CA")
}

// initialize is `hawser init`. It completes the plan of the flags.
func (a *app) initialize(plan pki.Plan, settings, labels, proxies, args []string) error {
	dir := args[0]
	if strings.Contains(filepath.Base(dir), "=") || dir == "" {
		return failf(exitUsage, "the first argument is the directory to write, as in `hawser init production n1=10.0.0.1`")
	}
	if len(args[1:])+len(proxies) == 0 {
		return failf(exitUsage, "name at least one node or --proxy, as in `hawser init production n1=10.0.0.1`")
	}
	for _, text := range proxies {
		n, err := pki.ParseNode(text)
		if err != nil {
			return failf(exitUsage, "--proxy: %w", err)
		}
		plan.Proxies = append(plan.Proxies, n)
	}
	for _, arg := range args[1:] {
		n, err := pki.ParseNode(arg)
		if err != nil {
			return failf(exitUsage, "%w", err)
		}
		plan.Nodes = append(plan.Nodes, n)
	}
	if err := labelPlannedNodes(plan.Nodes, labels); err != nil {
		return err
	}
	plan.Settings = map[string]string{}
	for _, setting := range settings {
		key, value, ok := strings.Cut(setting, "=")
		if !ok {
			return failf(exitUsage, "--set takes KEY=VALUE")
		}
		plan.Settings[strings.ToLower(strings.TrimLeft(key, "-"))] = value
	}
	defer a.writingFiles()()
	done, err := pki.Init(dir, plan)
	if errors.As(err, new(pki.PlanError)) {
		return &exitError{exitUsage, err}
	} else if err == nil {
		a.printNextSteps(func(name string) string { return shellWord(filepath.Join(dir, name)) }, done)
	}
	return err
}

// labelPlannedNodes gives the nodes the labels that are written as [NAME:]KEY=VALUE.
func labelPlannedNodes(nodes []pki.Node, labels []string) error {
	for _, text := range labels {
		name, label := config.CutLabelTarget(text)
		used := false
		for i, n := range nodes {
			if name == "" || name == n.Name {
				nodes[i].Labels = append(n.Labels, label)
				used = true
			}
		}
		if !used {
			return failf(exitUsage, "--label=%s names none of the given nodes", printable(text))
		}
	}
	return nil
}

// printNextSteps says what to do next. path returns a file of the directory, as a word for the shell.
func (a *app) printNextSteps(path func(string) string, done pki.Outcome) {
	for _, note := range done.Notes {
		a.out.line("%s", printable(note))
	}
	if done.IsNew {
		a.out.line("Keep %s private, and keep a copy elsewhere: it has the keys of the CAs and of the backups.\n", path(filepath.Dir(pki.EnvFile)))
	} else {
		a.printWritten(done.Written)
	}
	printCopy := func(n pki.Node, service string) {
		host := n.Hosts[0]
		if strings.Contains(host, ":") {
			host = "[" + host + "]"
		}
		a.out.line("  rsync -ac --chown hawser:hawser %s/ %s", path(n.Name), shellWord("root@"+host+":/etc/"+service))
	}
	for _, n := range done.Changed {
		a.out.line("The configuration of %s now names the other nodes, so that it rejoins them if it loses its disk. It needs no restart.", n.Name)
		if !n.IsLocal() {
			printCopy(n, "hawser")
		}
	}
	added := len(done.Added) + len(done.AddedProxies)
	if added == 0 && len(done.Written) == 0 {
		a.out.line("These nodes exist already, so nothing was changed.")
	}
	if added == 0 {
		return
	}
	for _, kind := range []struct {
		added                          []pki.Node
		plural, command, file, service string
	}{
		{done.Added, "nodes", "hawser", pki.ConfigFile, "hawser"},
		{done.AddedProxies, "proxies", "hawser proxy", pki.ProxyConfigFile, "hawser-proxy"},
	} {
		if len(kind.added) > 0 {
			a.out.line("Start the new %s:", kind.plural)
		}
		for _, n := range kind.added {
			if n.IsLocal() {
				a.out.line("  %s --config-file %s &", kind.command, path(filepath.Join(n.Name, kind.file)))
				continue
			}
			printCopy(n, kind.service)
			a.out.line("  ssh root@%s systemctl enable --now --no-block %s", n.Hosts[0], kind.service)
		}
	}
	a.out.line("Then check the cluster:\n  . %s\n  hawser cluster status", path(pki.EnvFile))
	if done.IsNew {
		a.out.line("And turn on backups, which %s decrypts:\n  hawser cluster set backup-url=s3://BUCKET/PREFIX", path(pki.IdentityFile))
	}
}
