package main

import (
	"context"
	"fmt"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

func (a *app) upgradeCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "upgrade",
		Short: "Show or raise the cluster version",
		Args:  cobra.NoArgs,
		RunE:  func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	conn := &connection{environ: a.environ}
	conn.addFlags(cmd)
	sub := func(use, short, long string, run func(context.Context, *admin, outputFormat) error) {
		var format outputFormat
		c := &cobra.Command{
			Use: use, Short: short, Long: long, Args: cobra.NoArgs,
			RunE: func(cmd *cobra.Command, _ []string) error {
				srv, err := conn.open(cmd.Context())
				if err != nil {
					return err
				}
				defer closeQuietly(srv.conn)
				return run(cmd.Context(), srv, format)
			},
		}
		format.addFlag(c)
		cmd.AddCommand(c)
	}
	sub("status", "Show the cluster version and what each member supports",
		`Ask a member that runs the new release. The command needs no quorum.`, a.upgradeStatus)
	sub("finish", "Raise the cluster version, which ends the option to roll back",
		`Every member must be running the new release. Afterwards earlier releases refuse
the data directories. Repeating the command is safe.`, a.upgradeFinish)
	return cmd
}

// The JSON of `upgrade status` and `upgrade finish`.
type (
	upgradeStatusJSON struct {
		ClusterVersion uint32              `json:"cluster_version"`
		TargetVersion  uint32              `json:"target_version"`
		CanFinish      bool                `json:"can_finish"`
		Members        []memberVersionJSON `json:"members"`
	}
	memberVersionJSON struct {
		ID      uint64 `json:"id"`
		Name    string `json:"name"`
		Release string `json:"release"`
		Alive   bool   `json:"alive"`
		// MaxVersion and DataVersion are null if the member does not answer.
		MaxVersion  *uint32 `json:"max_version"`
		DataVersion *uint32 `json:"data_version"`
	}
	upgradeFinishJSON struct {
		PreviousVersion uint32 `json:"previous_version"`
		ClusterVersion  uint32 `json:"cluster_version"`
	}
)

func (a *app) upgradeStatus(ctx context.Context, srv *admin, format outputFormat) error {
	resp, err := call(ctx, srv, srv.UpgradeStatus, &adminpb.UpgradeStatusRequest{})
	if err != nil {
		return err
	}
	pending := resp.ClusterVersion < resp.TargetVersion
	st := upgradeStatusJSON{ClusterVersion: resp.ClusterVersion, TargetVersion: resp.TargetVersion, CanFinish: pending, Members: []memberVersionJSON{}}
	var rows [][]string
	for _, m := range resp.Members {
		j := memberVersionJSON{ID: m.NodeId, Name: m.Name, Release: m.Release, Alive: m.Alive}
		supports, data := "-", "-"
		if m.Alive {
			j.MaxVersion, j.DataVersion = &m.MaxVersion, &m.StoredVersion
			supports, data = fmt.Sprint(m.MaxVersion), fmt.Sprint(m.StoredVersion)
		}
		st.CanFinish = st.CanFinish && m.MaxVersion >= resp.TargetVersion
		st.Members = append(st.Members, j)
		rows = append(rows, []string{strconv.FormatUint(j.ID, 16), orDash(j.Name), orDash(j.Release), strconv.FormatBool(j.Alive), supports, data})
	}
	if format == outputJSON {
		return writeJSON(a.stdout, st)
	}
	if err := writeTable(a.stdout, []string{"ID", "NAME", "RELEASE", "ALIVE", "MAX VERSION", "DATA VERSION"}, rows); err != nil {
		return err
	}
	next := "There is nothing to finish."
	if st.CanFinish {
		next = fmt.Sprintf("Run 'hawser upgrade finish' to raise it to %d.", st.TargetVersion)
	} else if pending {
		next = fmt.Sprintf("To raise it, every member must be running and support version %d.", st.TargetVersion)
	}
	_, err = fmt.Fprintf(a.stdout, "\nThe cluster version is %d. %s\n", st.ClusterVersion, next)
	return err
}

func (a *app) upgradeFinish(ctx context.Context, srv *admin, format outputFormat) error {
	resp, err := call(ctx, srv, srv.FinishUpgrade, &adminpb.FinishUpgradeRequest{})
	switch {
	case err != nil:
	case format == outputJSON:
		err = writeJSON(a.stdout, upgradeFinishJSON{PreviousVersion: resp.PreviousVersion, ClusterVersion: resp.ClusterVersion})
	case resp.PreviousVersion == resp.ClusterVersion:
		_, err = fmt.Fprintf(a.stdout, "The cluster version is already %d.\n", resp.ClusterVersion)
	default:
		_, err = fmt.Fprintf(a.stdout, "Raised the cluster version from %d to %d.\n", resp.PreviousVersion, resp.ClusterVersion)
	}
	return err
}
