package restproxy

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/sys/intake"
	"ottla.dev/ottla/internal/sys/listener"
)

const (
	// requestMemory is what a decoded request may take, however small its body is.
	requestMemory = 64 << 20
	byteOrderMark = "\ufeff"
)

// An exchange is one request and its response.
type exchange struct {
	proxy     *Proxy
	w         http.ResponseWriter
	r         *http.Request
	caller    Caller
	ticket    *intake.Ticket
	mediaType string        // of the response
	status    int           // 0 until the response has started
	pooled    *callerClient // nil until client is called
}

// client returns the caller's shared client, which is valid until release or the end of the handler.
func (x *exchange) client() (_ *callerClient, err error) {
	if x.pooled == nil {
		x.pooled, err = x.proxy.clients.acquire(x.caller)
	}
	return x.pooled, err
}

func (x *exchange) release() {
	x.ticket.Release()
	if x.pooled != nil {
		x.proxy.clients.release(x.pooled)
		x.pooled = nil
	}
}

// deadline returns the context for calls on the shared client. It does not end when the HTTP client disconnects,
// because franz-go would then close a connection that the caller's other requests are using.
func (x *exchange) deadline() (context.Context, context.CancelFunc) {
	return context.WithTimeout(x.proxy.running, x.proxy.cfg.RequestTimeout)
}

// bodyReader returns the decompressed body, without a limit.
func (x *exchange) bodyReader() (io.Reader, error) {
	switch encoding := strings.ToLower(x.r.Header.Get("Content-Encoding")); encoding {
	case "", "identity":
		return x.r.Body, nil
	case "gzip", "x-gzip":
		inflated, err := gzip.NewReader(x.r.Body)
		if err != nil {
			return nil, errorf(http.StatusBadRequest, "the body is not gzip, which Content-Encoding specifies: %v", err)
		}
		return inflated, nil
	default:
		return nil, errorf(http.StatusUnsupportedMediaType,
			"unsupported Content-Encoding %.40q; use gzip or none", encoding)
	}
}

// readBody returns the whole body, without the white space around it.
func (x *exchange) readBody() (body []byte, _ error) {
	reader, err := x.bodyReader()
	if err != nil {
		return nil, err
	}
	if _, compressed := reader.(*gzip.Reader); compressed {
		body, err = x.ticket.Read(reader, -1)
	} else {
		body, err = x.ticket.ReadBody(x.r)
	}
	if errors.As(err, new(*Error)) { // the host has withdrawn the login
		return nil, err
	}
	if err != nil {
		return nil, errorf(intake.StatusOf(err), "%v", err)
	}
	return bytes.TrimSpace(bytes.TrimPrefix(body, []byte(byteOrderMark))), nil
}

// readJSON decodes the body, and rejects unknown fields. An empty body leaves into unchanged.
func (x *exchange) readJSON(into any) error {
	body, err := x.readBody()
	if err != nil || len(body) == 0 {
		return err
	}
	shape, err := intake.Scan(body)
	if err != nil {
		return err
	}
	weights := intake.Weights{Bytes: 6, Objects: 300, Elements: 200, Members: 100}
	if err := x.ticket.Admit(x.r.Context(), weights.Memory(shape)); err != nil {
		return err
	}
	decoder := json.NewDecoder(bytes.NewReader(body))
	decoder.DisallowUnknownFields()
	err = decoder.Decode(into)
	switch {
	case isUnknownField(err):
		return errorf(x.proxy.cfg.Dialect.invalidStatus(), "invalid request: %.200v", err)
	case err != nil:
		return errorf(http.StatusBadRequest, "invalid request: %.200v", err)
	case decoder.InputOffset() < int64(len(body)):
		return errorf(http.StatusBadRequest, "invalid request: text follows the JSON value")
	}
	return nil
}

// invalidStatus returns the status for an unknown or missing field.
func (d Dialect) invalidStatus() int {
	if d == Strimzi {
		return http.StatusBadRequest
	}
	return http.StatusUnprocessableEntity
}

// respond sends a value as JSON, or no body for nil.
func (x *exchange) respond(status int, value any) error {
	if value == nil {
		return x.respondBytes(status, nil)
	}
	body, err := json.Marshal(value)
	if err != nil {
		return fmt.Errorf("encoding the response: %w", err)
	}
	return x.respondBytes(status, body)
}

// respondBytes sends a body that is already JSON.
func (x *exchange) respondBytes(status int, body []byte) error {
	if len(body) == 0 {
		x.status = status
		x.w.WriteHeader(status)
		return nil
	}
	x.w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	x.startResponse(status)
	_, err := x.w.Write(body)
	return err
}

func (x *exchange) startResponse(status int) {
	x.w.Header().Set("Content-Type", x.mediaType)
	x.w.Header().Set("X-Content-Type-Options", "nosniff")
	if status == http.StatusUnauthorized && x.w.Header().Get("WWW-Authenticate") == "" {
		hasToken := listener.BearerOf(x.r) != ""
		listener.Challenge(x.w.Header(), !hasToken, hasToken)
	}
	x.status = status
	x.w.WriteHeader(status)
}

// loginEnd returns the error with which the host has ended the caller's login during the request, or nil.
func (x *exchange) loginEnd() *Error {
	ended, _ := errors.AsType[*Error](context.Cause(x.r.Context()))
	return ended
}

func (x *exchange) fail(err error) {
	failure := errorOf(err)
	if ended := x.loginEnd(); ended != nil && failure.status() >= http.StatusInternalServerError {
		failure = ended
	}
	failure = failure.in(x.proxy.cfg.Dialect)
	listener.AnswerEarly(x.w, x.r)
	x.proxy.cfg.Log.Debug("REST proxy request failed", "route", x.r.Pattern, "caller", x.caller.Identity, "error", err)
	_ = x.respond(failure.status(), failure) // fails only if the client has disconnected
}

// isUnknownField reports whether DisallowUnknownFields has caused an error, for which encoding/json has no type.
func isUnknownField(err error) bool {
	return err != nil && strings.HasPrefix(err.Error(), "json: unknown field")
}
