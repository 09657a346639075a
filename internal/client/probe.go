package client

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Listener describes what Probe found at an address.
type Listener struct {
	TLS        bool
	ClientCert bool // the TLS handshake asked for a client certificate
	HTTP       bool
	Kafka      bool
	Controller bool     // a Kafka listener that serves no clients
	Mechanisms []string // the SASL mechanisms, if the listener requires SASL
}

// Probe finds out which protocol the server at addr speaks, to explain why a client failed. It
// sends no credentials. The result is the zero value if the server gave no clue before ctx ended.
//
// A node logs each connection in a wrong protocol as a client's mistake. The guesses are therefore tried one
// after the other, starting with the client's own: Kafka, with TLS if secure is set.
func Probe(ctx context.Context, addr string, secure bool) Listener {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	guesses := []struct {
		secure bool
		speak  func(net.Conn, *Listener)
	}{{secure, speakKafka}, {!secure, speakKafka}, {false, speakHTTP}, {true, speakHTTP}}
	// A server may wait for more bytes of a wrong protocol, so each guess gets only its share of the time.
	share := time.Second
	if deadline, ok := ctx.Deadline(); ok {
		share = time.Until(deadline) / time.Duration(len(guesses)+1)
	}
	results := make(chan Listener, len(guesses))
	var best Listener
	for running := 0; running > 0 || len(guesses) > 0; {
		var next <-chan time.Time
		if len(guesses) > 0 {
			guess := guesses[0]
			guesses = guesses[1:]
			running++
			go func() { results <- probe(ctx, addr, guess.secure, guess.speak) }()
			next = time.After(share)
		}
		select {
		case <-next:
		case l := <-results:
			running--
			if l.Kafka || l.HTTP {
				return l
			}
			if l.TLS {
				best = l
			}
		}
	}
	return best
}

func probe(ctx context.Context, addr string, secure bool, speak func(net.Conn, *Listener)) (l Listener) {
	raw, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if err != nil {
		return l
	}
	defer raw.Close()
	defer context.AfterFunc(ctx, func() { _ = raw.Close() })()
	if !secure {
		speak(raw, &l)
		return l
	}
	host, _, _ := net.SplitHostPort(addr)
	conn := tls.Client(raw, &tls.Config{
		ServerName:         host,
		InsecureSkipVerify: true, //nolint:gosec // nothing secret is sent, and the response only words an error
		VerifyConnection: func(tls.ConnectionState) error {
			l.TLS = true
			return nil
		},
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			l.ClientCert = true
			return new(tls.Certificate), nil
		},
	})
	if conn.HandshakeContext(ctx) == nil {
		speak(conn, &l)
	}
	return l
}

func speakHTTP(conn net.Conn, l *Listener) {
	var start [5]byte
	if _, err := io.WriteString(conn, "HEAD / HTTP/1.0\r\n\r\n"); err == nil {
		_, _ = io.ReadFull(conn, start[:])
	}
	l.HTTP = string(start[:]) == "HTTP/"
}

func speakKafka(conn net.Conn, l *Listener) {
	var versions kmsg.ApiVersionsResponse
	if roundTrip(conn, new(kmsg.ApiVersionsRequest), &versions) != nil || len(versions.ApiKeys) == 0 {
		return
	}
	l.Kafka = true
	l.Controller = !slices.ContainsFunc(versions.ApiKeys, func(k kmsg.ApiVersionsResponseApiKey) bool {
		return k.ApiKey == int16(kmsg.Produce)
	})
	// A SASL listener rejects an unknown mechanism with its list; any other rejects the request itself.
	handshake := kmsg.SASLHandshakeResponse{Version: 1}
	err := roundTrip(conn, &kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "PROBE"}, &handshake)
	if err == nil && handshake.ErrorCode == kerr.UnsupportedSaslMechanism.Code {
		l.Mechanisms = handshake.SupportedMechanisms
	}
}

// roundTrip sends a request of a version without tagged fields, and reads its response.
func roundTrip(conn net.Conn, req kmsg.Request, resp kmsg.Response) error {
	const (
		correlation = 1
		maxResponse = 1 << 20 // room for the brokers of any cluster
	)
	_, err := conn.Write(
		kmsg.NewRequestFormatter(kmsg.FormatterClientID("ottla-probe")).AppendRequest(nil, req, correlation))
	if err != nil {
		return err
	}
	var header [8]byte
	if _, err := io.ReadFull(conn, header[:]); err != nil {
		return err
	}
	size := binary.BigEndian.Uint32(header[:])
	if size < 4 || size > maxResponse || binary.BigEndian.Uint32(header[4:]) != correlation {
		return errors.New("not a Kafka response")
	}
	body := make([]byte, size-4)
	if _, err := io.ReadFull(conn, body); err != nil {
		return err
	}
	return resp.ReadFrom(body)
}
