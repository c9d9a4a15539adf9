package node

import (
	"crypto/rand"
	"errors"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/capacity/diskspace"
	"github.com/hawser-kv/hawser/internal/capacity/monitor"
	"github.com/hawser-kv/hawser/internal/capacity/workbudget"
	"github.com/hawser-kv/hawser/placement/client"
	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/host"
	"github.com/hawser-kv/hawser/range/store"
	"github.com/hawser-kv/hawser/tests/support/direct"
)

// lone is the Peers of a core without a network. Its owner attaches the client to the placement service.
type lone struct{ link client.Link }

func connectAlone(c *Core) (Peers, error) { return lone{direct.Link{Service: c.Placement}}, nil }

func (l lone) Sequencer() client.Link         { return l.link }
func (lone) Followed() (nodeID, epoch uint64) { return 0, 0 }
func (lone) Conn(uint64) (grpc.ClientConnInterface, error) {
	return nil, errors.New("there is no network")
}
func (lone) CanListen() error                    { return nil }
func (lone) Congested() bool                     { return false }
func (lone) Received(uint64) uint64              { return 0 }
func (lone) Send(uint64, []*raftpb.Message)      {}
func (lone) Flush()                              {}
func (lone) SendSnapshot(*host.OutgoingSnapshot) { panic("a lone node sends a snapshot") }
func (lone) Background(f func())                 { f() }
func (lone) Linked(uint64) bool                  { return true }
func (lone) Reachable() []uint64                 { return nil }
func (lone) SendDelay(uint64) time.Duration      { return 0 }
func (lone) Forget(uint64)                       {}

// loneConfig returns the configuration of a core without a network, whose store the caller drives.
func loneConfig(e engine.Config) CoreConfig {
	return CoreConfig{
		FrontendConfig: FrontendConfig{
			Router: router.Config{After: background.System{}.After, Go: func(f func()) { go f() }, QueryWindow: func() time.Duration { return 0 }},
			Requests: admission.Config{
				Now: background.Uptime, After: background.System{}.After, Congested: func() bool { return false },
				Background: workbudget.New(background.Uptime, new(monitor.Monitor), 2),
			},
			Resources: NewResources(time.Second), Logger: zap.NewNop(), Now: time.Now, Tick: 100 * time.Millisecond, ElectionTicks: 10,
		},
		Engine: engine.Standalone(e), Connect: connectAlone, Random: rand.Reader,
		Store: store.Config{ManualSync: true, FreeBytes: func() (uint64, error) { return 1 << 40, nil }, Reserve: func() uint64 { return diskspace.Reserve }},
	}
}
