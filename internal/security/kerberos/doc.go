// Package kerberos implements the SASL mechanism GSSAPI with Kerberos 5 (RFC 4752, RFC 4121). An
// Acceptor verifies the tickets of clients with a keytab and maps their principals to short names.
// An Initiator obtains tickets from a KDC, with a keytab or a ticket cache, to authenticate to a
// broker. Both support the AES encryption types, and neither negotiates a security layer.
//
// This is the only package that imports gokrb5, whose types do not appear in its API. The library
// supplies the message codecs, the cryptography and the exchanges with the KDC. Its own
// verification of a client is not used: it takes the client's realm from the authenticator, which
// the client chooses, and its replay cache can be bypassed.
//
// An Acceptor and an Initiator are safe for concurrent use and start no lasting goroutines. Each
// exchange must be used by one goroutine at a time.
//
// To run the main tests of this package:
//
//	go test ./internal/security/kerberos
//	./test full ./compat -run Kerberos
package kerberos
