// Package operation carries the requests that Kafka's protocol lacks, between clients and brokers and among brokers. A
// tool that starts a backup, for example, has no Kafka request for it, and a separate HTTP port would need its own TLS,
// authentication and ACLs. This file is the calling side, and table.go the serving side.
//
// An operation has a name, and JSON as its request and response. Both travel in ottlatag.Operation of a
// DescribeCluster request, so they pass through any Kafka client, its TLS and its SASL, and the broker's ACLs apply.
// Apache Kafka skips the tag, which the caller sees as ErrUnsupported.
//
// Responses leave a connection in the order of the requests, so a handler should return within seconds.
// Long work is started by one operation and polled by another.
//
// To run the main tests of this package:
//
//	go test ./internal/metadata/operation ./internal/metadata/backupop ./internal/standby
package operation

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/ottlatag"
)

// ErrUnsupported means that the broker does not have the operation.
var ErrUnsupported = errors.New("the broker does not support this operation")

// request and response are the values of ottlatag.Operation.
type (
	request struct {
		Name string          `json:"name"`
		Body json.RawMessage `json:"body"`
	}
	response struct {
		Error *Error          `json:"error,omitempty"`
		Body  json.RawMessage `json:"body,omitempty"`
	}
)

// Error is the failure of a handler. errors.Is finds the kerr error that the handler's error wrapped.
type Error struct {
	Code    int16  `json:"code"`
	Message string `json:"message"`
}

// Errorf returns an error with one of Kafka's codes, and a message that does not mention the code.
func Errorf(code *kerr.Error, format string, args ...any) error {
	return &Error{Code: code.Code, Message: fmt.Sprintf(format, args...)}
}

func (e *Error) Error() string { return e.Message }

func (e *Error) Unwrap() error {
	if e.Code == kerr.UnsupportedVersion.Code {
		return ErrUnsupported
	}
	return kerr.ErrorForCode(e.Code)
}

// carrierVersion is the version of the DescribeCluster request that carries an operation. Every broker has version 0.
const carrierVersion = 0

// Call runs an operation on a broker. to is a franz-go client (any broker), one of its brokers, or a
// broker's peer. The parts of an attachment are joined, and passed to a request that is an Attacher.
func Call[Response any](
	ctx context.Context, to kmsg.Requestor, name string, req any, attachment ...[]byte,
) (Response, error) {
	var result Response
	err := call(ctx, to, name, req, attachment, &result)
	return result, err
}

// call is the part of Call that is not compiled again for each type of response.
func call(ctx context.Context, to kmsg.Requestor, name string, req any, attachment [][]byte, result any) error {
	body, err := json.Marshal(req)
	if err != nil {
		return fmt.Errorf("encoding the request %s: %w", name, err)
	}
	value, err := json.Marshal(request{Name: name, Body: body})
	if err != nil {
		return fmt.Errorf("encoding the request %s: %w", name, err)
	}
	reply, err := send(ctx, to, value, attachment)
	if err != nil {
		return err
	}
	value, ok := Tagged(&reply.UnknownTags)
	// The broker has skipped the unknown tag, and has responded to a plain DescribeCluster.
	if !ok {
		return fmt.Errorf("%w: it is Apache Kafka or another product", ErrUnsupported)
	}
	var resp response
	if err := json.Unmarshal(value, &resp); err != nil {
		return fmt.Errorf("decoding the response to %s: %w", name, err)
	}
	if resp.Error != nil {
		return resp.Error
	}
	if err := json.Unmarshal(resp.Body, result); err != nil {
		return fmt.Errorf("decoding the response to %s: %w", name, err)
	}
	return nil
}

// Tagged returns the value of ottlatag.Operation.
func Tagged(tags *kmsg.Tags) (value []byte, ok bool) {
	tags.Each(func(key uint32, v []byte) {
		if key == ottlatag.Operation {
			value = v
			ok = true
		}
	})
	return value, ok
}
