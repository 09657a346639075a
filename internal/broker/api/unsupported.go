package api

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/wire"
)

// UnsupportedError is the reason for closing a connection whose request has an unsupported API key or version, such as
// Produce version 2 from a very old client. The protocol has no response for that, so the client sees only a
// disconnect. The error carries the API and the client ID, so that the node's log can tell an operator which
// application is affected.
type UnsupportedError struct {
	// API is the name of the request. It is the same for all keys that Kafka does not define.
	API      string
	ClientID string
	cause    string
}

func (e *UnsupportedError) Error() string { return e.cause }

func unsupported(r *wire.Request, cause string) error {
	const maxClientID = 200
	e := &UnsupportedError{API: kmsg.NameForKey(r.Key), cause: cause}
	if r.ClientID != nil {
		// The client chooses its ID, so limit how much of it reaches the log.
		e.ClientID = fmt.Sprintf("%.*s", maxClientID, *r.ClientID)
	}
	return e
}

func unsupportedAPI(r *wire.Request) error {
	name := kmsg.NameForKey(r.Key)
	return unsupported(r, fmt.Sprintf("API key %d (%s) is not supported on this listener", r.Key, name))
}

func unsupportedVersion(r *wire.Request, oldest, newest int16) error {
	return unsupported(r, fmt.Sprintf("unsupported %s request version %d; supported versions are %d to %d",
		kmsg.NameForKey(r.Key), r.Version, oldest, newest))
}
