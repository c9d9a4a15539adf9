// Package access has two rules about access that several components share. permit.go has the auth revision that a
// request carries for one user, and which changes make it stale (R9). It never knows a permission. exposure*.go
// finds the users who might read keys that they never could, because the keys and the users of a copy are from
// different moments (R16). It never changes anybody's access.
package access
