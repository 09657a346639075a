//go:build !linux

package main

// keepPagesBacked does something only on Linux.
func keepPagesBacked(int) (release func(), _ error) { return func() {}, nil }
