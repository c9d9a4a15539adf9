package main

import (
	"fmt"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

func upgradeCommand(a *app) *cobra.Command {
	cmd := group("upgrade", "Show or raise the cluster version", "")
	e := a.newEnv(cmd)
	a.addWithOutput(cmd, &cobra.Command{
		Use:   "status",
		Short: "Show the cluster version and what each member supports",
		Long:  `Ask a member that runs the new release. The command needs no quorum.`,
		Args:  cobra.NoArgs,
		RunE:  showing(e, (*admin).UpgradeStatus, e.printUpgradeStatus),
	}, &cobra.Command{
		Use:   "finish",
		Short: "Raise the cluster version, which ends the option to roll back",
		Long: `Every member must be running the new release. Afterwards earlier releases refuse
the data directories. Repeating the command is safe.`,
		Args: cobra.NoArgs,
		RunE: showing(e, (*admin).FinishUpgrade, e.printUpgrade),
	})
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

// printUpgradeStatus prints the answer of `upgrade status`.
func (e env) printUpgradeStatus(resp *adminpb.UpgradeStatusResponse) {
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
	e.out.json(st)
	e.out.table([]string{"ID", "NAME", "RELEASE", "ALIVE", "MAX VERSION", "DATA VERSION"}, rows)
	next := "There is nothing to finish."
	if st.CanFinish {
		next = fmt.Sprintf("Run 'hawser upgrade finish' to raise it to %d.", st.TargetVersion)
	} else if pending {
		next = fmt.Sprintf("To raise it, every member must be running and support version %d.", st.TargetVersion)
	}
	e.out.line("\nThe cluster version is %d. %s", st.ClusterVersion, next)
}

// printUpgrade prints the answer of `upgrade finish`.
func (e env) printUpgrade(resp *adminpb.FinishUpgradeResponse) {
	e.out.json(upgradeFinishJSON{PreviousVersion: resp.PreviousVersion, ClusterVersion: resp.ClusterVersion})
	if resp.PreviousVersion == resp.ClusterVersion {
		e.out.line("The cluster version is already %d.", resp.ClusterVersion)
	} else {
		e.out.line("Raised the cluster version from %d to %d.", resp.PreviousVersion, resp.ClusterVersion)
	}
}
