package node

import (
	"fmt"
	"net/url"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/datadir"
	"github.com/hawser-kv/hawser/backup/etcdfile"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// RestoreConfig describes the member that a restore creates.
type RestoreConfig struct {
	// Config supplies Name, DataDir, Replicas, Backups.Founders and the --initial-* settings.
	config.Config
	backup.RestoreOptions
}

// Target returns the data directory that the flags describe.
func (c RestoreConfig) Target() (datadir.Target, error) {
	c.EnsureDefaults()
	cluster, err := c.Cluster()
	if err != nil {
		return datadir.Target{}, err
	}
	founder, err := founderOf(&c.Config, cluster)
	if err != nil {
		return datadir.Target{}, fmt.Errorf("--%w", err)
	}
	return datadir.Target{Dir: c.DataDir, Founder: founder, RestoreOptions: c.RestoreOptions}, nil
}

// founderOf returns the member that restores its share of a cluster. An error begins with the end of a flag's name.
func founderOf(c *config.Config, cluster config.Cluster) (datadir.Founder, error) {
	_, nodeID := idsOf(cluster, c.Name)()
	f := datadir.Founder{NodeID: nodeID, Cluster: foundingOf(cluster, c.Replicas), AutoReplicas: c.Replicas == config.ReplicasAuto}
	members := f.Cluster.GetMembers()
	if f.Cluster == nil { // The flags are only checked.
		members = []*placementpb.FoundingMember{{Name: c.Name}}
	}
	return f, c.Backups.Founders.Describe(members)
}

func importOf(c *Config) *datadir.Import {
	return &datadir.Import{
		DataDir: c.DataDir, Name: c.Name, InitialCluster: c.InitialCluster, PeerURLs: config.URLStrings(c.InitialAdvertisePeerURLs), Logger: c.Logger,
		AllowCorruptData: c.AllowCorruptData,
		Cluster: func(members []etcdfile.Member) (*placementpb.Founding, error) {
			var cluster config.Cluster
			for _, m := range members {
				member := config.Member{ID: m.ID, Name: m.Name}
				for _, text := range m.PeerURLs {
					u, err := url.Parse(text)
					if err != nil {
						return nil, fmt.Errorf("member %x: %w", m.ID, err)
					}
					member.PeerURLs = append(member.PeerURLs, *u)
				}
				cluster.Members = append(cluster.Members, member)
			}
			return foundingOf(cluster, c.Replicas), nil
		},
	}
}

func forceOf(n *Node) *datadir.Force {
	c := &n.cfg
	consent := c.Force
	consent.AllowExposedKeys = c.Backups.AllowExposedKeys
	return &datadir.Force{
		DataDir: c.DataDir, Requested: c.ForceNewCluster, MajorityRuns: n.majorityRuns, Logger: n.log,
		Consent: consent,
	}
}

// loadMarks continues from what earlier cuts have proven. A node can run without that.
func loadMarks(c *Core) {
	err := c.marks.Load(c.DB, func(rangeID uint64) (resolved int64, held bool) {
		directory := c.Router.Directory()
		if directory == nil {
			return 0, true // Nothing is dropped before the first cut.
		}
		d := directory.ByID(rangeID)
		if d != nil && d.ReplicaOn(c.NodeID) == nil {
			return 0, false // Readers would ask the engine each time.
		}
		resolved, held = c.Ranges.Readers.Resolved(rangeID)
		return resolved, held || d != nil
	})
	if err != nil {
		c.log.Warn("failed to read the stored cuts; a recovery from this member may keep fewer writes", zap.Error(err))
	}
}

func markWriterOf(c *Core) datadir.MarkWriter {
	return datadir.MarkWriter{
		Marks: &c.marks, Engine: c.engine, Tick: c.cfg.Tick,
		Wanted: func() bool { return c.Version.Known() && len(c.Members.Known()) > 1 },
	}
}
