package wire

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"syscall"
)

// These errors close the connection of a client that does not use the listener's protocol. The
// Server logs them only at the debug level, because such clients retry; see Config.Closed.
var (
	ErrTLSClient       = fmt.Errorf("%w: TLS handshake on a plaintext listener", ErrMalformed)
	ErrHTTPClient      = fmt.Errorf("%w: HTTP request on a Kafka listener", ErrMalformed)
	ErrPlaintextClient = fmt.Errorf("%w: plaintext on a TLS listener", ErrMalformed)
	// ErrUnauthenticated means that Config.MaxRequest returned 0.
	ErrUnauthenticated = fmt.Errorf("%w: request before SASL authentication", ErrMalformed)
)

// ErrHandshake is wrapped by the error that closes a connection whose TLS handshake did not complete.
var ErrHandshake = errors.New("TLS handshake")

// TLSHandshake is the first byte that a TLS client sends.
const TLSHandshake = 0x16

func isMistake(err error) bool {
	return errors.Is(err, ErrTLSClient) || errors.Is(err, ErrHTTPClient) || errors.Is(err, ErrPlaintextClient) ||
		errors.Is(err, ErrUnauthenticated)
}

// otherProtocol returns the error for an invalid frame whose length field starts a TLS handshake or
// an HTTP request, and otherwise err.
func otherProtocol(length []byte, err error) error {
	switch string(length[:lengthSize]) {
	case "GET ", "HEAD", "POST", "PUT ", "DELE", "OPTI", "PATC", "CONN", "PRI ":
		return ErrHTTPClient
	}
	if length[0] == TLSHandshake && length[1] == 3 {
		return ErrTLSClient
	}
	return err
}

// handshakeError returns the error for a failed TLS handshake.
func handshakeError(err error) error {
	var header tls.RecordHeaderError
	if errors.As(err, &header) && header.Conn != nil { // Conn is set if the first record is not TLS
		return otherProtocol(header.RecordHeader[:], ErrPlaintextClient)
	}
	return fmt.Errorf("%w: %w", ErrHandshake, err)
}

// IsTLSAlert reports whether the other side has ended a TLS handshake. Package tls exports no type for that.
func IsTLSAlert(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "remote error"
}

// IsTimeout reports whether the deadline of a connection or of its context has passed.
func IsTimeout(err error) bool {
	return errors.Is(err, context.DeadlineExceeded) || errors.Is(err, os.ErrDeadlineExceeded)
}

// IsHangUp reports whether an error means no more than that a connection was closed.
func IsHangUp(err error) bool {
	closed := []error{io.EOF, io.ErrUnexpectedEOF, io.ErrClosedPipe, net.ErrClosed, syscall.ECONNRESET, syscall.EPIPE}
	return slices.ContainsFunc(closed, func(target error) bool { return errors.Is(err, target) })
}
