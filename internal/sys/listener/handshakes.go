package listener

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"time"

	"golang.org/x/time/rate"
)

const (
	// A HandshakeLog writes handshakeBurst lines at once, and after that one line in each handshakeInterval.
	handshakeBurst    = 5
	handshakeInterval = 10 * time.Second
)

// A HandshakeLog logs the failed TLS handshakes of one server at a limited rate. It is safe for concurrent use.
type HandshakeLog struct {
	log   *slog.Logger
	level slog.Level
	limit *rate.Limiter
}

// NewHandshakeLog returns a HandshakeLog that writes at a level. What it leaves out goes to the debug level.
func NewHandshakeLog(log *slog.Logger, level slog.Level) *HandshakeLog {
	return &HandshakeLog{log: log, level: level, limit: rate.NewLimiter(rate.Every(handshakeInterval), handshakeBurst)}
}

// Failed logs a handshake, unless the client has only connected and left, as the probe of a load balancer does. The
// cause is text, because package http provides nothing else.
func (h *HandshakeLog) Failed(address, cause string) {
	level := h.level
	if hasLeft(cause) || !h.limit.Allow() {
		level = slog.LevelDebug
	}
	h.log.Log(context.Background(), level, "TLS handshake error", "address", address, "error", cause)
}

// hasLeft reports whether the cause of a failed handshake, in the words of package net, is that the client has left.
func hasLeft(cause string) bool {
	departures := []string{"EOF", "connection reset by peer", "i/o timeout", "closed network connection", "canceled"}
	return slices.ContainsFunc(departures, func(end string) bool { return strings.HasSuffix(cause, end) })
}

// Write takes one line of an http.Server's ErrorLog. A line that is not about a handshake is always logged.
func (h *HandshakeLog) Write(line []byte) (int, error) {
	text := strings.TrimSpace(string(line))
	if rest, isHandshake := strings.CutPrefix(text, "http: TLS handshake error from "); isHandshake {
		address, cause, _ := strings.Cut(rest, ": ")
		h.Failed(address, cause)
	} else {
		h.log.Log(context.Background(), h.level, text)
	}
	return len(line), nil
}
