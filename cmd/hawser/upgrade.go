package main

import (
	"cmp"
	"fmt"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

func upgradeCommand(a *app) *cobra.Command {
	cmd := group("upgrade", "Show or raise the cluster version", "")
	e := a.newEnv(cmd)
	a.addWithOutput(cmd, &cobra.Command{
		Use:   "status",
		Short: "Show the cluster version and what each member supports",
		Long: `A cluster from release 0.9.0 stays at version 7, and can roll back, until "hawser upgrade finish".
Ask a member that runs the new release. The command needs no quorum.`,
		Args: cobra.NoArgs,
		RunE: showing(e, (*admin).UpgradeStatus, e.printUpgradeStatus),
	}, &cobra.Command{
		Use:   "finish",
		Short: "Raise the cluster version, which ends the option to roll back",
		Long: `Raise the cluster version to 8 while the cluster serves. That version brings placement rules,
changes of labels, and moves that keep their zones at every step.

Every member must be running the new release, and so must each connected standalone proxy.
Otherwise the command names them and changes nothing. Afterwards earlier releases refuse the data
directories, and cannot join as members or proxies. Repeating the command is safe.`,
		Args: cobra.NoArgs,
		RunE: showing(e, (*admin).FinishUpgrade, e.printUpgrade),
	})
	return cmd
}

// printUpgradeStatus prints the answer of `upgrade status`.
func (e env) printUpgradeStatus(resp *adminpb.UpgradeStatusResponse) {
	pending := resp.ClusterVersion < resp.TargetVersion
	canFinish := pending
	members := []object{}
	var rows [][]string
	for _, m := range resp.Members {
		supports, data := nullUnless(m.Alive, m.MaxVersion), nullUnless(m.Alive, m.StoredVersion)
		canFinish = canFinish && m.MaxVersion >= resp.TargetVersion
		members = append(members, fields(m, "id=node_id", "name", "release", "alive").with("max_version", supports).with("data_version", data))
		rows = append(rows, cells(strconv.FormatUint(m.NodeId, 16), orDash(m.Name), orDash(m.Release), m.Alive, cmp.Or(supports, "-"), cmp.Or(data, "-")))
	}
	e.out.json(fields(resp, "cluster_version", "target_version").with("can_finish", canFinish).with("members", members))
	e.out.table([]string{"ID", "NAME", "RELEASE", "ALIVE", "MAX VERSION", "DATA VERSION"}, rows)
	next := "There is nothing to finish."
	if canFinish {
		next = fmt.Sprintf("Run 'hawser upgrade finish' to raise it to %d.", resp.TargetVersion)
	} else if pending {
		next = fmt.Sprintf("To raise it, every member must be running and support version %d.", resp.TargetVersion)
	}
	e.out.line("\nThe cluster version is %d. %s", resp.ClusterVersion, next)
	if pending && placementpb.Version(resp.TargetVersion) == placementpb.RulesVersion {
		e.out.line("Version %d brings placement rules, changes of labels, and moves that keep their zones at every step.", resp.TargetVersion)
	}
}

// printUpgrade prints the answer of `upgrade finish`.
func (e env) printUpgrade(resp *adminpb.FinishUpgradeResponse) {
	e.out.json(fields(resp, "previous_version", "cluster_version"))
	if resp.PreviousVersion == resp.ClusterVersion {
		e.out.line("The cluster version is already %d.", resp.ClusterVersion)
	} else {
		e.out.line("Raised the cluster version from %d to %d.", resp.PreviousVersion, resp.ClusterVersion)
	}
}
