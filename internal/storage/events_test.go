package storage

import (
	"ottla.dev/ottla/internal/kafka/destructive"
)

// testCause is for the tests that remove records, and do not check the event.
var testCause = destructive.DeleteRecords.Because("a test")
