package recordcmd

import (
	"strconv"

	"ottla.dev/ottla/internal/text/rawjson"
)

// appendJSON appends what encoding/json makes of the record. That package would scan the key and the value again, at
// several times the cost of reading them.
func (c *consumed) appendJSON(dst []byte) []byte {
	dst = rawjson.AppendString(append(dst, `{"topic":`...), c.Topic, rawjson.Go)
	dst = strconv.AppendInt(append(dst, `,"partition":`...), int64(c.Partition), 10)
	dst = strconv.AppendInt(append(dst, `,"offset":`...), c.Offset, 10)
	dst = rawjson.AppendString(append(dst, `,"timestamp":`...), c.Timestamp.String(), rawjson.Go)
	dst = c.Key.appendJSON(append(dst, `,"key":`...))
	dst = c.Value.appendJSON(append(dst, `,"value":`...))
	if len(c.Headers) == 0 {
		return append(dst, '}')
	}
	before := `,"headers":[`
	for _, h := range c.Headers {
		dst = rawjson.AppendString(append(append(dst, before...), `{"key":`...), h.Key, rawjson.Go)
		dst = append(h.Value.appendJSON(append(dst, `,"value":`...)), '}')
		before = ","
	}
	return append(dst, "]}"...)
}
