// Package costs audits how the cost of every call, command and background task grows with the store.
// See docs/internals/costs.md.
package costs
