// Package auth has the TLS and SASL state of a node's listeners. A listener's name selects its certificates and logins
// both for the connections that the node accepts, and for those that it opens to the same listener of other nodes.
// Dynamic configs and changed files replace them while the node runs. The mechanisms themselves are in
// internal/security.
//
// The files:
//
//	all listeners          set.go
//	one listener, SASL     listener.go, kerberos.go
//	accepting and dialing  connect.go
//	certificates           certificates.go, certificate_peers.go
//	ending sessions        revocation.go, denied_peers.go
//	logins over HTTP       metrics.go
//	a stopped node         check*.go
//
// To run the main tests of this package:
//
//	go test ./internal/node -run 'Authenticat|Certificate|Keystore|MutualTLS|SASL|DeletedUser|NeedALogin'
package auth
