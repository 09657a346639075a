package webhook

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"os"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/sys/intake"
	"ottla.dev/ottla/internal/sys/listener"
)

// The defaults of the properties that limit a request.
const (
	defaultMaxBody     = 1_000_000
	defaultMaxRequests = 64
	defaultReadTimeout = 10 * time.Second
)

// bodyMemory is enough for any valid JSON of defaultMaxBody.
const bodyMemory = 128 << 20

func httpConfig(c connect.Config) listener.HTTPConfig {
	read := c.Millis("read.timeout.ms")
	return listener.HTTPConfig{
		Conns:           listener.NewConns(int(c.Int("max.connections"))),
		KeepBusy:        true, // a sender that loses its response repeats records that were written
		HeaderTimeout:   read,
		RequestTimeout:  read,
		ResponseTimeout: 2*read + c.Millis("ack.timeout.ms") + time.Second,
		ErrorLevel:      slog.LevelDebug, // each TCP health check of a load balancer is a failed handshake
	}
}

func newGate(c connect.Config) *intake.Gate {
	return intake.NewGate(intake.Limits{
		Size:   c.Int("max.body.bytes"),
		Memory: bodyMemory,
		Hint:   "send less in one request; max.body.bytes limits only its size",
	})
}

// admit reserves the memory for the records of a body.
func (s *server) admit(ctx context.Context, ticket *intake.Ticket, body []byte) error {
	memory, err := s.decoder.memory(body)
	if err != nil {
		return err
	}
	return ticket.Admit(ctx, memory)
}

// memory estimates what the values of a body take once they are decoded.
func (d decoder) memory(body []byte) (int64, error) {
	buildsValues := d.format == "json" || d.keyField != nil
	if !buildsValues {
		return 2 * int64(len(body)), nil // a copy for the elements of an array, and one for strings
	}
	shape, err := intake.Scan(body)
	shape.Bytes = int64(len(body)) // without escapes, since the connector does not encode it again
	// An object starts with room for eight members. Bytes pays for their names and values.
	return intake.Weights{Bytes: 12, Objects: 256, Elements: 32, Members: 32}.Memory(shape), err
}

// notAdmitted returns the response for an error of package intake.
func notAdmitted(err error) response {
	switch {
	case errors.As(err, new(*intake.Rejection)):
		return failed(intake.StatusOf(err), err.Error())
	case errors.Is(err, os.ErrDeadlineExceeded):
		return failed(http.StatusRequestTimeout, "the request was not complete within read.timeout.ms")
	}
	return failed(http.StatusBadRequest, "the body is incomplete")
}
