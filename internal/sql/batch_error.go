package sql

import "fmt"

// BatchTooLargeError means that a record batch is intact, but decompresses to more bytes than the query's Kafka client
// allows. It is a type of its own because this package does not know which setting has that limit: the caller that
// configured the client recognizes the error, and adds the remedy.
type BatchTooLargeError struct {
	Partition string // such as orders-2
	Offset    int64
}

func (e *BatchTooLargeError) Error() string {
	return fmt.Sprintf("batch too large: that of %s at offset %d decompresses to more than the limit",
		e.Partition, e.Offset)
}
