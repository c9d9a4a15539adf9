package proxy

import "github.com/hawser-kv/hawser/proxy/internal/movein"

// A server drives the moves into its tenants (R19) through these types.
type (
	// Moves has the tenants whose requests this server forwards.
	Moves = movein.Moves
	// Move is the gate and the watchers of one such tenant.
	Move = movein.Move
	// MoveState is what a cut says about a move.
	MoveState = movein.State
	// MoveSwitch is where a tenant's own history takes over from its source's.
	MoveSwitch = movein.Switch
	// MoveDialer connects to sources.
	MoveDialer = movein.Dialer
)
