package proxy

import "github.com/hawser-kv/hawser/proxy/standby"

// A server drives the moves into its tenants (R19) through these types.
type (
	// Moves has the tenants whose requests this server forwards.
	Moves = standby.Moves
	// Move is the gate and the watchers of one such tenant.
	Move = standby.Move
	// MoveState is what a cut says about a move.
	MoveState = standby.MoveState
	// MoveSwitch is where a tenant's own history takes over from its source's.
	MoveSwitch = standby.MoveSwitch
	// MoveDialer connects to sources.
	MoveDialer = standby.MoveDialer
)
