package sql

import "fmt"

// BatchTooLargeError means that a record batch is intact, but decompresses to more than the Kafka client of the
// query allows. The caller that has set the limit can add the remedy.
type BatchTooLargeError struct {
	Partition string // such as orders-2
	Offset    int64
}

func (e *BatchTooLargeError) Error() string {
	return fmt.Sprintf("batch too large: that of %s at offset %d decompresses to more than the limit",
		e.Partition, e.Offset)
}
