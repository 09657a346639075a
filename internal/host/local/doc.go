// Package local describes a running node to the code that shares its process: the services of package host, and the
// standbys.
//
// It is separate from package host because `ottla serve` needs these names in the core build too, which links no
// service.
package local
