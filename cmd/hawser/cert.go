package main

import (
	"cmp"
	"context"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/pki"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// certs is `hawser cert`, of which one sub-command runs.
type certs struct {
	*app
	path     string
	validity time.Duration
}

// certFunc is a sub-command on the open directory.
type certFunc func(ctx context.Context, d *pki.Directory, args []string) error

func certCommand(a *app) *cobra.Command {
	c := &certs{app: a}
	cmd := group("cert", "List, issue, renew and revoke certificates, and rotate CAs",
		`These commands work on the directory of "hawser init", or on one with a ca.crt or ca.pem and its key,
as kubeadm and cfssl write them. Copy the changed files to the servers, which reload them.`)
	cmd.PersistentFlags().StringVar(&c.path, "dir", "", "the directory (default: $HAWSER_DIR, or the working directory)")
	a.addWithOutput(cmd, c.define(&cobra.Command{Use: "list", Short: "List the certificates, and when they expire", Args: cobra.NoArgs}, c.list))
	cmd.AddCommand(c.issueCommand(), c.renewCommand(), c.revokeCommand(), c.syncCommand(), c.checkCommand(), c.rotateCommand())
	return cmd
}

// define makes a command run on the directory, and name the files that it has written.
func (c *certs) define(cmd *cobra.Command, run certFunc) *cobra.Command {
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		d, err := pki.Open(cmp.Or(c.path, lookupEnv(c.environ, "HAWSER_DIR"), "."))
		if err != nil {
			return err
		}
		defer d.Close()
		return run(cmd.Context(), d, args)
	}
	return cmd
}

// change runs a function that writes files, names them, and after a success says what to do next.
func (c *certs) change(d *pki.Directory, write func() error, next string) error {
	defer c.writingFiles()()
	err := write()
	c.printWritten(d.Written)
	if err != nil {
		return err
	}
	if len(d.Written) == 0 {
		c.out.line("No file has changed.")
	}
	for _, note := range d.Notes {
		c.out.line("%s", printable(note))
	}
	c.out.line("%s", next)
	return nil
}

// printWritten names files, with one line for each directory.
func (a *app) printWritten(paths []string) {
	byDirectory := map[string][]string{}
	for _, path := range paths {
		dir, name := filepath.Split(path)
		byDirectory[dir] = append(byDirectory[dir], name)
	}
	for _, dir := range slices.Sorted(maps.Keys(byDirectory)) {
		slices.Sort(byDirectory[dir])
		a.out.line("%s", printable(strings.TrimSpace("Wrote "+strings.TrimSpace(dir+" "+strings.Join(byDirectory[dir], " ")))))
	}
}

const copyAndCheck = "Copy the files to the servers and clients that use them, and run `hawser cert check`."

func certificateStatus(c pki.Certificate, now time.Time) string {
	switch {
	case c.Revoked:
		return "revoked"
	case now.After(c.NotAfter):
		return "expired"
	case c.Missing:
		return "file-missing"
	case now.Before(c.NotBefore):
		return "not-yet-valid"
	case now.Add(pki.ExpiryNotice).After(c.NotAfter):
		return "expiring"
	case c.Foreign():
		return "other-ca"
	}
	return "valid"
}

func (c *certs) list(_ context.Context, d *pki.Directory, _ []string) error {
	all, err := d.Certificates()
	if err != nil {
		return err
	}
	var listed []object
	var rows [][]string
	for _, x := range all {
		hosts, status := notNil(pki.Hosts(x.Certificate)), certificateStatus(x, time.Now())
		listed = append(listed, object{
			{"name", x.Name}, {"file", x.File}, {"subject", x.Subject.String()}, {"issuer", x.Issuer.String()}, {"hosts", hosts},
			{"ca", x.IsCA}, {"expires", x.NotAfter}, {"status", status}, {"fingerprint", adminpb.Fingerprint(x.Raw)},
		})
		rows = append(rows, cells(x.Name, x.File, x.NotAfter.Format(time.DateOnly), status, x.Subject, x.Issuer, orDash(strings.Join(hosts, ","))))
	}
	c.out.json(listed)
	c.out.table([]string{"NAME", "FILE", "EXPIRES", "STATUS", "SUBJECT", "ISSUER", "HOSTS"}, rows)
	if d.Step != pki.NoRotation {
		c.out.line("A rotation has reached the step %q.", d.Step)
	}
	return nil
}

func (c *certs) issueCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "issue NAME", Short: "Issue the certificate of a client, or those of a proxy", Args: cobra.ExactArgs(1),
		Long: `Write NAME.crt and NAME.key, which log in as the user NAME, to the operator's directory.
With --hosts, write a directory NAME with all TLS files of a proxy instead. "hawser init" adds a node,
or a proxy with its configuration.`,
	}
	hosts := cmd.Flags().StringSlice("hosts", nil, "IP addresses and DNS names of a proxy")
	anonymous := cmd.Flags().Bool("anonymous", false, "leave out the common name, for a browser, a JSON client or a reverse proxy")
	cmd.MarkFlagsMutuallyExclusive("hosts", "anonymous")
	addValidityFlag(cmd, &c.validity)
	return c.define(cmd, func(_ context.Context, d *pki.Directory, args []string) error {
		if len(*hosts) > 0 {
			return c.change(d, func() error { return d.IssueServer(args[0], *hosts, c.validity) }, "Copy the directory to the proxy.")
		}
		return c.change(d, func() error { return d.IssueClient(args[0], *anonymous, c.validity) }, "Give the client both files, and the CA's certificate.")
	})
}

func (c *certs) renewCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "renew [NAME|FILE]...", Short: "Renew some or all certificates, with the same names and usages"}
	newKeys := cmd.Flags().Bool("new-key", false, "replace the private keys too")
	addValidityFlag(cmd, &c.validity)
	return c.define(cmd, func(_ context.Context, d *pki.Directory, args []string) error {
		return c.change(d, func() error { return d.Renew(args, *newKeys, c.validity) }, copyAndCheck)
	})
}

func (c *certs) revokeCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "revoke NAME|FILE...", Short: "Revoke certificates, and all that they have replaced", Args: cobra.MinimumNArgs(1)}
	onlyReplaced := cmd.Flags().Bool("replaced", false, "keep the current certificates valid")
	return c.define(cmd, func(_ context.Context, d *pki.Directory, args []string) error {
		return c.change(d, func() error { return d.Revoke(args, *onlyReplaced) }, "Copy the lists to the servers, and run `hawser cert check`.")
	})
}

func (c *certs) syncCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "sync", Short: "Add the revocations that the directory lacks", Args: cobra.NoArgs,
		Long: `Add the revocations that the servers remember to the directory's lists, and those of a directory
whose CA it shares. Run this after you have restored the directory from a copy.`,
	}
	e := c.newEnv(cmd)
	return c.define(cmd, func(ctx context.Context, d *pki.Directory, _ []string) error {
		status, err := lookUp(ctx, e.conn, (*admin).ClusterStatus, &adminpb.ClusterStatusRequest{})
		if err != nil {
			return err
		}
		return c.change(d, func() error { return d.Sync(status.Tls) }, "Copy the lists to the servers, and run `hawser cert check`.")
	})
}

func (c *certs) checkCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "check", Short: "Check that every member and proxy uses the directory's files", Args: cobra.NoArgs}
	e := c.newEnv(cmd)
	return c.define(cmd, func(ctx context.Context, d *pki.Directory, _ []string) error {
		return e.checkCertificates(ctx, d, pki.NoRotation)
	})
}

// checkCertificates fails unless all servers use the files of a directory and are ready for a step, and otherwise names them.
// Of a proxy that has lapsed it only warns.
func (e env) checkCertificates(ctx context.Context, d *pki.Directory, before pki.Step) error {
	status, err := lookUp(ctx, e.conn, (*admin).ClusterStatus, &adminpb.ClusterStatusRequest{})
	if err != nil {
		return err
	}
	differences, err := d.Differences(status.Tls, before)
	if err != nil {
		return err
	}
	if !status.Quorum {
		differences = append(differences, "the cluster has no quorum, so there may be more servers")
	}
	if len(differences) > 0 {
		return failf(exitPrecondition, "the directory's files are not in use everywhere; copy them, and try again:\n  %s", strings.Join(differences, "\n  "))
	}
	servers := each(status.Tls, (*adminpb.ServerTLS).GetServer)
	warnOfServers(e.stderr, servers)
	names := each(slices.DeleteFunc(servers, (*adminpb.ServerAnswer).GetLapsed), (*adminpb.ServerAnswer).GetName)
	e.out.line("The directory's files are in use at %s.", config.PlainText(strings.Join(names, ", ")))
	return nil
}

func (c *certs) rotateCommand() *cobra.Command {
	cmd := group("rotate", "Replace the CAs and all certificates, in three steps",
		`The steps are trust, reissue and retire. After each, copy the files to the servers and clients.
A step first checks that every member and proxy uses the files of the one before, and can be repeated.`)
	trust := &cobra.Command{Use: "trust", Short: "Step 1: trust new CAs beside the old ones"}
	reissue := &cobra.Command{Use: "reissue", Short: "Step 2: replace all certificates and keys"}
	retire := &cobra.Command{Use: "retire", Short: "Step 3: stop trusting the old CAs, and delete their keys"}
	var r pki.Rotation
	trust.Flags().Var(choice(&r.Only, "client", "peer"), "only", "replace only the CA of this port")
	addCAFlags(trust, &r.CAs)
	addValidityFlag(reissue, &r.Validity)
	define := func(sub *cobra.Command, step pki.Step, next string) {
		e := c.newEnv(sub)
		sub.Args = cobra.NoArgs
		unchecked := sub.Flags().Bool("skip-check", false, "do not ask the cluster; a server that lacks the last step's files is cut off")
		cmd.AddCommand(c.define(sub, func(ctx context.Context, d *pki.Directory, _ []string) error {
			r.Arrived = func() error {
				if *unchecked {
					return nil
				}
				return e.checkCertificates(ctx, d, step)
			}
			return c.change(d, func() error { return d.Rotate(step, r) }, next)
		}))
	}
	define(trust, pki.Trust, "Copy the files to the servers, and the CA file to every client. Restart the clients that read it only once,\n"+
		"such as kube-apiserver. Then run `hawser cert rotate reissue`.")
	define(reissue, pki.Reissue, "Copy the files to the servers, and restart every client with its new certificate and key.\nThen run `hawser cert rotate retire`.")
	define(retire, pki.Retire, copyAndCheck)
	return cmd
}
