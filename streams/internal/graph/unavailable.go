package graph

import "errors"

// ErrUnavailable marks the error of a serde that is not the fault of a record: the schema registry has failed, has
// denied a request or has rejected the schema, or the program's type does not fit the schema.
var ErrUnavailable = errors.New("the schema registry is unavailable")
