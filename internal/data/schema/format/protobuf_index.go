package format

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// IndexedMessage returns the message that a record selects in a file, and the rest of the record. In Confluent's wire
// format, the schema ID is followed by a count and a path of indexes. The count 0 stands for the first message.
func IndexedMessage(file protoreflect.FileDescriptor, b []byte) (
	of protoreflect.MessageDescriptor, body []byte, err error,
) {
	r := bytes.NewReader(b)
	count, err := binary.ReadVarint(r)
	if file.Messages().Len() == 0 {
		return nil, nil, errors.New("the schema has no message")
	}
	of = file.Messages().Get(0)
	for in := file.Messages(); err == nil && count > 0; count-- {
		var i int64
		if i, err = binary.ReadVarint(r); i < 0 || i >= int64(in.Len()) {
			return nil, nil, fmt.Errorf("the schema has no message with index %d", i)
		}
		of = in.Get(int(i))
		in = of.Messages()
	}
	if err != nil || count < 0 {
		return nil, nil, errors.New("invalid Protobuf message indexes after the schema ID")
	}
	return of, b[len(b)-r.Len():], nil
}
