package graph

import "errors"

// ErrUnavailable marks the error of a serde whose schema registry has failed.
var ErrUnavailable = errors.New("the schema registry is unavailable")
